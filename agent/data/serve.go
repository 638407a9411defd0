//go:build linux

package data

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/mirrors"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/workload"
	"github.com/ganglion-mesh/ganglion/workload/transfer"
)

// ErrNotOrdered is returned when another host asks for data that the leader has not instructed this host to send to it.
var ErrNotOrdered = errors.New("no transfer of data to that host is under way here")

// Serve returns the HTTP handler from which the named host fetches the transfer with this ID. The current assignments must
// contain that transfer, from this host to that one.
func (k *Keeper) Serve(ctx context.Context, host string, id uint64) (http.Handler, error) {
	s, _ := k.currentAssignments()
	i := slices.IndexFunc(s.Transfers, func(o topology.TransferOrder) bool {
		return o.ID == id && o.To == host && o.Source.Snapshot == "" && cmp.Or(o.Source.Holder.Host, o.From) == k.cfg.Host
	})
	if i < 0 {
		return nil, ErrNotOrdered
	}

	copy := transferRecordOf(s.Era, s.Transfers[i]).copyID()
	switch from := s.Transfers[i].Source; {
	case from.Kept != "":
		e, err := k.findKeptData(ctx, from.Kept)
		return dirTransferHandler(e.Path, k.lineageOf(e)), err
	case from.Holder.ID != 0:
		return k.mirrorDataHandler(copy, from.Holder.ID), nil
	}

	j := slices.IndexFunc(s.Assignments, func(a topology.Assignment) bool { return workload.CopyID(a.Placement.Key()) == copy })
	switch o := s.Transfers[i]; {
	case j >= 0:
		return k.copyDataHandler(ctx, s.Assignments[j])
	case o.Data.ID != 0: // the data moves even if the copy does not run
		return k.copyDataHandler(ctx, topology.Assignment{Placement: topology.Placement{App: o.App, N: o.N}, Spec: o.Spec, Created: o.Created, Data: o.Data, Checkpoint: o.Checkpoint})
	}
	return nil, ErrNotOrdered
}

// copyDataHandler returns a handler that serves the data of a local copy.
func (k *Keeper) copyDataHandler(ctx context.Context, a topology.Assignment) (http.Handler, error) {
	k.dirMu.Lock()
	defer k.dirMu.Unlock()
	id, want := assignedCopyID(a), a.Data
	if err := k.claimCopyDirLocked(ctx, id, a.Created); err != nil {
		return nil, err
	}
	held, err := k.markers.read(a)
	if err != nil {
		return nil, err
	}

	dir := k.cfg.Dirs.CopyDir(id)
	switch nextDataPrepStep(a, held.ID, k.hasDataArrived(id, want)) {
	case stepNone:
		held, _ = k.markers.update(a, held, false) // ignore a failed save, so that data can be moved off a full disk
		if err := k.checkMissingVolume(id, held); err != nil {
			return nil, err
		}
		if !exists(dir) && (held.Checkpoint.Filled != "" || len(a.Spec.Volumes) == 0) {
			return nil, fmt.Errorf("the directory %s of %s is missing", dir, id)
		}
	case stepPlace: // the copy was never started here
		if err := k.prepareCopyDataLocked(ctx, id, want); err != nil {
			return nil, err
		}
	// The copy is meant to start with empty volumes, and has not started yet. Any files in its directory are stale, so do
	// not send them.
	case stepClear:
		return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			http.Error(w, "the copy has no data yet", http.StatusGone)
		}), nil
	case stepLose:
		return nil, fmt.Errorf("the data of %s, which was moved to this host, is not here", id)
	// The directory has no metadata for this data yet, because the copy never ran or got its volumes after it started. Send
	// whatever is there.
	case stepAdopt:
	}

	if held = k.markers.readFromDisk(id); held.ID != want.ID {
		return dirTransferHandler(dir, ""), nil
	}
	// After a move, this host makes no further writes to the data. So mark the version as including every write that this
	// host has made.
	if own, err := k.forkLineageIfInherited(id, held); err == nil {
		held.Lineage = own.Lineage.Whole()
	}
	return dirTransferHandler(dir, held.Lineage), nil
}

func dirTransferHandler(dir string, l topology.Lineage) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set(transfer.HeaderLabel, string(l))
		transfer.Source{Dir: dir}.ServeHTTP(w, r)
	})
}

// mirrorDataHandler returns a handler that serves the mirror from which a copy is to start on another host.
func (k *Keeper) mirrorDataHandler(id workload.CopyID, mirror uint64) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		tree, lineage, release, err := k.Mirrors.Rest(r.Context(), id, mirror)
		if err != nil {
			http.Error(w, err.Error(), http.StatusConflict)
			return
		}
		defer release()
		dirTransferHandler(tree, lineage).ServeHTTP(w, r)
	})
}

// forkLineageIfInherited starts a new branch of a copy's data history, unless this agent process has written the current
// version itself. That keeps version numbers unique even if the disk was rolled back while no agent ran. It returns the
// updated metadata.
func (k *Keeper) forkLineageIfInherited(id workload.CopyID, m dataMarker) (dataMarker, error) {
	if k.markers.issued[id] == m.Lineage {
		return m, nil
	}
	wakeup.Send(k.wake)
	return k.markers.advanceLineage(id, m)
}

// Source returns the directory and version of a copy's data, for a mirror update or a backup to read from. It implements
// mirrors.Owner.
func (k *Keeper) Source(id workload.CopyID, want topology.Data, mirror topology.Lineage) (mirrors.Source, error) {
	k.dirMu.Lock()
	defer k.dirMu.Unlock()
	s, _ := k.currentAssignments()
	a := assignmentOf(s, id, want)
	held, err := k.markers.read(a)
	if err != nil {
		return mirrors.Source{}, err
	}
	if held.ID != want.ID || k.hasDataArrived(id, want) {
		return mirrors.Source{}, transfer.ErrNoSource
	}

	if len(a.Spec.Volumes) > 0 {
		// A failed save can be ignored here. If the data's history has changed, it is saved again below, and that error is
		// returned.
		held, _ = k.markers.update(a, held, false)
	}
	if err := k.checkMissingVolume(id, held); err != nil {
		return mirrors.Source{}, err
	}

	// If the mirror is newer than the data on this host, then this host's files were replaced by older ones.
	if mirror.Compare(held.Lineage) == topology.RelationNewer {
		held.Checkpoint.Loss = newDataLoss("the files of " + k.cfg.Host + " were older than their mirror, as after a restore from a backup")
		delete(k.markers.issued, id)
	}

	// Earlier releases recorded no data history, and it is added only for assigned copies. Start one now if it is missing.
	held.Lineage = cmp.Or(held.Lineage, a.Lineage.Anew(newTimelineID()))
	held, err = k.forkLineageIfInherited(id, held)
	return mirrors.Source{Dir: k.cfg.Dirs.CopyDir(id), Lineage: held.Lineage, Serial: held.Checkpoint.Serial, Bytes: k.cfg.Usage(id).Bytes}, err
}

// Advance increments the version of a copy's data, saves it, and returns it. It implements mirrors.Owner.
func (k *Keeper) Advance(id workload.CopyID, want topology.Data) (topology.Lineage, error) {
	k.dirMu.Lock()
	defer k.dirMu.Unlock()
	held := k.markers.readFromDisk(id)
	if held.ID != want.ID || held.Lineage != k.markers.issued[id] {
		return "", errors.New("the data was replaced during the round")
	}
	held, err := k.markers.advanceLineage(id, held)
	return held.Lineage, err
}
