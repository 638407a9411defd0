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
	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/workload"
	"github.com/ganglion-mesh/ganglion/workload/removed"
	"github.com/ganglion-mesh/ganglion/workload/transfer"
)

// fetch runs one pass of a transfer from its source: a backup, kept data, a mirror or another host. A mirror on this host
// stays a mirror until the copy is placed here, so that an aborted transfer does not destroy it.
func (p *inboundTransfer) fetch(ctx context.Context, o topology.TransferOrder) (transfer.Result, error) {
	mirrorKeeper := p.k.Mirrors
	p.note.Mirror, p.note.Lineage = 0, o.Source.Lineage
	switch holder := o.Source.Holder; {
	case o.Source.Snapshot != "":
		return transfer.Result{Exact: true}, p.restoreBackup(ctx, o)
	case o.Source.Kept != "":
		return p.fetchKeptData(ctx, o)
	case holder.Host == p.k.cfg.Host:
		_, lineage, release, err := mirrorKeeper.Rest(ctx, p.id, holder.ID)
		if err == nil {
			release()
			p.note.Mirror, p.note.Lineage = holder.ID, lineage
		}
		return transfer.Result{Exact: true}, err
	case holder.Host != "":
		return p.receiveFromHost(ctx, o, holder.Host)
	}

	// If this host holds a mirror of the copy, updating the mirror takes the place of a pass.
	if mirror := mirrorKeeper.Whole(p.id); mirror != 0 && !p.mirrorUnusable {
		if p.comparedMirror != mirror { // compare the files of a mirror that will go live: the source cannot see damage in them
			mirrorKeeper.Distrust(p.id, mirror)
			p.comparedMirror = mirror
		}
		st, err := mirrorKeeper.Refresh(ctx, p.id, mirror)
		if p.mirrorUnusable = errors.Is(err, mirrors.ErrUnfit) || errors.Is(err, transfer.ErrNoSource); !p.mirrorUnusable {
			p.note.Mirror, p.note.Lineage = mirror, topology.ParseLineage(st.Label).Whole()
			p.setProgress(st.Bytes, st.Bytes)
			return transfer.Result{Exact: true, Received: st.Received}, err
		}
	}
	return p.receiveFromHost(ctx, o, o.From)
}

// fetchKeptData runs one pass of a transfer whose source is kept data. Kept data on this host stays in removed/ until the copy
// is placed.
func (p *inboundTransfer) fetchKeptData(ctx context.Context, o topology.TransferOrder) (res transfer.Result, err error) {
	tree := filepath.Join(p.k.incomingTransferDir(o.ID), transfer.Data)
	if from := o.Source.Holder.Host; from != p.k.cfg.Host {
		res, err = p.receiveFromHost(ctx, o, from)
	} else {
		var e removed.Entry
		e, err = p.k.findKeptData(ctx, o.Source.Kept)
		res.Exact, tree, p.note.Kept, p.note.Lineage = true, e.Path, o.Source.Kept, p.k.lineageOf(e)
	}
	if err != nil {
		return res, err
	}
	return res, errors.Join(mirrors.MatchVolumes(tree, o.Spec.VolumeDirs()), flushFileSystem(tree))
}

const (
	// restoreReserve is the free disk space that a restore leaves to the running copies.
	restoreReserve      = 16 << 20
	freeSpaceCheckEvery = 50 * time.Millisecond
)

// restoreBackup writes a backup into the transfer's directory, and flushes it. It checks the free space first and also during the
// restore, because backups of earlier releases do not state their size.
func (p *inboundTransfer) restoreBackup(ctx context.Context, o topology.TransferOrder) error {
	tree := filepath.Join(p.k.incomingTransferDir(o.ID), transfer.Data)
	if err := errors.Join(transfer.Remove(tree), os.MkdirAll(tree, 0o700)); err != nil {
		return err
	}

	free := durable.Free(tree)
	noSpace := &transfer.RoomError{Dir: tree, Need: free + restoreReserve, Free: free}
	if o.Source.Bytes+restoreReserve > free {
		noSpace.Need = o.Source.Bytes + restoreReserve
		return noSpace
	}

	ctx, cancel := context.WithCancelCause(ctx)
	var watching sync.WaitGroup
	defer watching.Wait()
	defer cancel(nil)
	watching.Go(func() {
		for sleep.For(ctx, freeSpaceCheckEvery) {
			if durable.Free(tree) < restoreReserve {
				cancel(noSpace)
			}
		}
	})

	if err := p.k.Mirrors.Restore(ctx, o, tree, p.setProgress); err != nil {
		if errors.Is(context.Cause(ctx), noSpace) || durable.Free(tree) < restoreReserve {
			err = noSpace
		}
		return errors.Join(err, transfer.Remove(tree))
	}
	return flushFileSystem(tree)
}

func (p *inboundTransfer) setProgress(done, total int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.obs.Bytes, p.obs.Total = done, total
}

// markComplete marks the transfer as done. If its data is a mirror or kept data on this host, the files of earlier passes are
// removed first.
func (p *inboundTransfer) markComplete() error {
	if in := p.k.incomingTransferDir(p.note.ID); p.note.Mirror != 0 || p.note.Kept != "" {
		if err := errors.Join(transfer.Remove(in), durable.MkdirAll(in, 0o700)); err != nil {
			return err
		}
	}
	return p.k.cfg.saveJSON(p.k.transferDoneFilePath(p.note.ID), p.note)
}

// Promised implements mirrors.Owner. It reports whether a complete transfer has reserved the mirror as its copy's data.
func (k *Keeper) Promised(id workload.CopyID, mirror uint64) bool {
	return k.hasTransferRecord(func(n transferRecord) bool { return n.copyID() == id && n.Mirror == mirror })
}

func (k *Keeper) hasTransferRecord(matches func(transferRecord) bool) bool {
	return slices.ContainsFunc(k.transferRecordPaths(), func(path string) bool {
		var n transferRecord
		return durable.Read(path, fileFormat, &n) == nil && matches(n)
	})
}
