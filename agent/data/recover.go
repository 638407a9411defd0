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

// fetch syncs a transfer's files once. The source is a backup, retained old data, a mirror, or the copy's current host. The
// files of a local mirror are not moved yet, so that the mirror survives if the transfer is aborted.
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

	// If this host already has a mirror of the copy, bring that up to date instead of downloading everything again.
	if mirror := mirrorKeeper.Whole(p.id); mirror != 0 && !p.mirrorUnusable {
		// The app is going to run on this mirror, so verify its contents against the source once. A normal update fetches
		// only the source's changes, and would miss corruption on this host.
		if p.comparedMirror != mirror {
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

// fetchKeptData prepares a recovery from old data that a host has retained in its trash directory. Data on another host is
// downloaded. Data on this host stays in the trash until the leader assigns the copy here.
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

// markComplete records on disk that the transfer is done. If the data will be taken from a local mirror or from the trash,
// any files downloaded earlier are deleted first. Otherwise they could be installed in its place.
func (p *inboundTransfer) markComplete() error {
	if in := p.k.incomingTransferDir(p.note.ID); p.note.Mirror != 0 || p.note.Kept != "" {
		if err := errors.Join(transfer.Remove(in), durable.MkdirAll(in, 0o700)); err != nil {
			return err
		}
	}
	return p.k.cfg.saveJSON(p.k.transferDoneFilePath(p.note.ID), p.note)
}

// Promised reports whether a mirror is about to become a copy's live data, and so must be left as it is. It implements
// mirrors.Owner.
func (k *Keeper) Promised(id workload.CopyID, mirror uint64) bool {
	return k.hasTransferRecord(func(n transferRecord) bool { return n.copyID() == id && n.Mirror == mirror })
}

func (k *Keeper) hasTransferRecord(matches func(transferRecord) bool) bool {
	return slices.ContainsFunc(k.transferRecordPaths(), func(path string) bool {
		var n transferRecord
		return durable.Read(path, fileFormat, &n) == nil && matches(n)
	})
}
