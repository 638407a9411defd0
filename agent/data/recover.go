//go:build linux

package data

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/mirrors"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/durable"
	"github.com/ganglion-mesh/ganglion/internal/pause"
	"github.com/ganglion-mesh/ganglion/workload"
	"github.com/ganglion-mesh/ganglion/workload/removed"
	"github.com/ganglion-mesh/ganglion/workload/transfer"
)

// fetch runs one pass of a transfer, from wherever its data is. A mirror on this host stays a mirror
// until the copy is placed here, so that an aborted transfer costs none.
func (p *pull) fetch(ctx context.Context, o topology.TransferOrder) (transfer.Result, error) {
	held := p.k.Mirrors
	p.note.Mirror, p.note.Lineage = 0, o.Source.Lineage
	switch holder := o.Source.Holder; {
	case o.Source.Snapshot != "":
		return transfer.Result{Exact: true}, p.restore(ctx, o)
	case o.Source.Kept != "":
		return p.fetchKept(ctx, o)
	case holder.Host == p.k.cfg.Host:
		_, lineage, release, err := held.Rest(ctx, p.id, holder.ID)
		if err == nil {
			release()
			p.note.Mirror, p.note.Lineage = holder.ID, lineage
		}
		return transfer.Result{Exact: true}, err
	case holder.Host != "":
		return p.receive(ctx, o, holder.Host)
	}
	if mirror := held.Whole(p.id); mirror != 0 && !p.plain {
		st, err := held.Refresh(ctx, p.id, mirror)
		if p.plain = errors.Is(err, mirrors.ErrUnfit) || errors.Is(err, transfer.ErrNoSource); !p.plain {
			p.note.Mirror, p.note.Lineage = mirror, topology.ParseLineage(st.Label).Whole()
			p.progress(st.Bytes, st.Bytes)
			return transfer.Result{Exact: true, Received: st.Received}, err
		}
	}
	return p.receive(ctx, o, o.From)
}

// fetchKept is fetch for kept data. On its own host that stays in removed/ until the copy is placed.
func (p *pull) fetchKept(ctx context.Context, o topology.TransferOrder) (res transfer.Result, err error) {
	tree := filepath.Join(p.k.incoming(o.ID), transfer.Data)
	if from := o.Source.Holder.Host; from != p.k.cfg.Host {
		res, err = p.receive(ctx, o, from)
	} else {
		var e removed.Entry
		e, err = p.k.findKept(ctx, o.Source.Kept)
		res.Exact, tree, p.note.Kept, p.note.Lineage = true, e.Path, o.Source.Kept, p.k.lineageOf(e)
	}
	if err != nil {
		return res, err
	}
	return res, errors.Join(mirrors.MatchVolumes(tree, o.Spec.VolumeDirs()), flushFileSystem(tree))
}

const (
	// restoreReserve is the room that a restore leaves to the running copies.
	restoreReserve = 16 << 20
	roomEvery      = 50 * time.Millisecond
)

// restore writes a backup into the tree of the transfer, and flushes it. It checks the room first, and
// also meanwhile: backups of earlier releases do not state their size.
func (p *pull) restore(ctx context.Context, o topology.TransferOrder) error {
	tree := filepath.Join(p.k.incoming(o.ID), transfer.Data)
	if err := errors.Join(transfer.Remove(tree), os.MkdirAll(tree, 0o700)); err != nil {
		return err
	}
	free := durable.Free(tree)
	short := &transfer.RoomError{Dir: tree, Need: free + restoreReserve, Free: free}
	if o.Source.Bytes+restoreReserve > free {
		short.Need = o.Source.Bytes + restoreReserve
		return short
	}
	ctx, cancel := context.WithCancelCause(ctx)
	var watching sync.WaitGroup
	defer watching.Wait()
	defer cancel(nil)
	watching.Go(func() {
		for pause.For(ctx, roomEvery) {
			if durable.Free(tree) < restoreReserve {
				cancel(short)
			}
		}
	})
	if err := p.k.Mirrors.Restore(ctx, o, tree, p.progress); err != nil {
		if errors.Is(context.Cause(ctx), short) || durable.Free(tree) < restoreReserve {
			err = short
		}
		return errors.Join(err, transfer.Remove(tree))
	}
	return flushFileSystem(tree)
}

func (p *pull) progress(done, total int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.obs.Bytes, p.obs.Total = done, total
}

// complete marks the transfer as done. If its data is elsewhere on this host, files of earlier passes go first.
func (p *pull) complete() error {
	if in := p.k.incoming(p.note.ID); p.note.Mirror != 0 || p.note.Kept != "" {
		if err := errors.Join(transfer.Remove(in), durable.MkdirAll(in, 0o700)); err != nil {
			return err
		}
	}
	return p.k.cfg.save(p.k.done(p.note.ID), p.note)
}

// Promised implements mirrors.Owner.
func (k *Keeper) Promised(id workload.CopyID, mirror uint64) bool {
	return k.anyNote(func(n note) bool { return n.copy() == id && n.Mirror == mirror })
}

func (k *Keeper) anyNote(matches func(note) bool) bool {
	return slices.ContainsFunc(k.notes(), func(path string) bool {
		var n note
		return durable.Read(path, fileFormat, &n) == nil && matches(n)
	})
}
