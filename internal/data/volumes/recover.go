//go:build linux

package volumes

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/data/backups"
	"github.com/ganglion-mesh/ganglion/internal/data/mirrors"
	"github.com/ganglion-mesh/ganglion/internal/data/transfer"
	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/spec"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/removed"
)

// fetch syncs a transfer's files once. The source is a backup, kept data, a mirror, or the copy's current host. The
// files of a local mirror are not moved yet, so that the mirror survives if the transfer is aborted.
func (t *inboundTransfer) fetch(ctx context.Context, o state.TransferOrder) (transfer.Result, error) {
	mirrorManager := t.manager.Mirrors
	t.record.Mirror, t.record.Lineage = 0, o.Source.Lineage
	switch holder := o.Source.Holder; {
	case o.Source.Snapshot != "":
		return transfer.Result{Exact: true}, t.restoreBackup(ctx, o)
	case o.Source.Kept != "":
		return t.fetchFromTrash(ctx, o)
	case holder.Host == t.manager.cfg.Host:
		_, lineage, release, err := mirrorManager.LockMirrorDir(ctx, t.id, holder.ID)
		if err == nil {
			release()
			t.record.Mirror, t.record.Lineage = holder.ID, lineage
		}
		return transfer.Result{Exact: true}, err
	case holder.Host != "":
		return t.receiveFromHost(ctx, o, holder.Host)
	}

	// If this host already has a mirror of the copy, bring that up to date instead of downloading everything again.
	if mirror := mirrorManager.FindCompleteMirror(t.id); mirror != 0 && !t.mirrorUnusable {
		// The app is going to run on this mirror, so verify its contents against the source once. A normal update fetches
		// only the source's changes, and would miss corruption on this host.
		if t.comparedMirror != mirror {
			mirrorManager.ForceFullCompare(t.id, mirror)
			t.comparedMirror = mirror
		}
		st, err := mirrorManager.UpdateMirrorNow(ctx, t.id, mirror)
		if t.mirrorUnusable = errors.Is(err, mirrors.ErrUnfit) || errors.Is(err, transfer.ErrNoSource); !t.mirrorUnusable {
			t.record.Mirror, t.record.Lineage = mirror, topology.ParseLineage(st.Label).AtEndOfBranch()
			t.setProgress(st.Bytes, st.Bytes)
			return transfer.Result{Exact: true, Received: st.Received}, err
		}
	}
	return t.receiveFromHost(ctx, o, o.From)
}

// fetchFromTrash prepares a recovery from old data that a host has kept in its trash directory. Data on another host is
// downloaded. Data on this host stays in the trash until the leader assigns the copy here.
func (t *inboundTransfer) fetchFromTrash(ctx context.Context, instruction state.TransferOrder) (res transfer.Result, err error) {
	tree := filepath.Join(t.manager.incomingTransferDir(instruction.ID), transfer.Data)
	if from := instruction.Source.Holder.Host; from != t.manager.cfg.Host {
		res, err = t.receiveFromHost(ctx, instruction, from)
	} else {
		var e removed.Entry
		e, err = t.manager.ensureDataInTrash(ctx, instruction.Source.Kept)
		res.Exact, tree, t.record.Kept, t.record.Lineage = true, e.Path, instruction.Source.Kept, t.manager.lineageOfTrashEntry(e)
	}
	if err != nil {
		return res, err
	}
	return res, errors.Join(backups.AlignVolumeDirs(tree, spec.VolumeDirs(instruction.Spec)), flushFileSystem(tree))
}

const (
	// restoreReserve is the free disk space that a restore leaves to the running copies.
	restoreReserve      = 16 << 20
	freeSpaceCheckEvery = 50 * time.Millisecond
)

// restoreBackup writes a backup into the transfer's directory, and flushes it. It checks the free space first and also during the
// restore, because backups of earlier releases do not state their size.
func (t *inboundTransfer) restoreBackup(ctx context.Context, o state.TransferOrder) error {
	tree := filepath.Join(t.manager.incomingTransferDir(o.ID), transfer.Data)
	if err := errors.Join(transfer.Remove(tree), os.MkdirAll(tree, 0o700)); err != nil {
		return err
	}

	free := durable.AvailableBytes(tree)
	noSpace := &transfer.FreeSpaceError{Dir: tree, Need: free + restoreReserve, Free: free}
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
			if durable.AvailableBytes(tree) < restoreReserve {
				cancel(noSpace)
			}
		}
	})

	if err := t.manager.Mirrors.Backups.Restore(ctx, o, tree, t.setProgress); err != nil {
		if errors.Is(context.Cause(ctx), noSpace) || durable.AvailableBytes(tree) < restoreReserve {
			err = noSpace
		}
		return errors.Join(err, transfer.Remove(tree))
	}
	return flushFileSystem(tree)
}

func (t *inboundTransfer) setProgress(done, total int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.obs.Bytes, t.obs.Total = done, total
}

// markComplete records on disk that the transfer is done. If the data will be taken from a local mirror or from the trash,
// any files downloaded earlier are deleted first. Otherwise they could be installed in its place.
func (t *inboundTransfer) markComplete() error {
	if dir := t.manager.incomingTransferDir(t.record.ID); t.record.Mirror != 0 || t.record.Kept != "" {
		if err := errors.Join(transfer.Remove(dir), durable.MkdirAll(dir, 0o700)); err != nil {
			return err
		}
	}
	return t.manager.cfg.saveJSON(t.manager.transferDoneFilePath(t.record.ID), t.record)
}

// Promised reports whether a mirror is about to become a copy's live data, and so must be left as it is. It implements
// mirrors.DataManager.
func (mgr *Manager) Promised(id workload.CopyID, mirrorID uint64) bool {
	return mgr.hasTransferRecord(func(record transferRecord) bool { return record.copyID() == id && record.Mirror == mirrorID })
}

func (mgr *Manager) hasTransferRecord(matches func(transferRecord) bool) bool {
	return slices.ContainsFunc(mgr.transferRecordPaths(), func(path string) bool {
		var record transferRecord
		return durable.Read(path, fileFormat, &record) == nil && matches(record)
	})
}
