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

// ErrNotOrdered means that this host's assignments have no such transfer to the caller.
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
	case stepClear: // the copy was to start empty and never started here, so any files are older data
		return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			http.Error(w, "the copy has no data yet", http.StatusGone)
		}), nil
	case stepLose:
		return nil, fmt.Errorf("the data of %s, which was moved to this host, is not here", id)
	case stepAdopt: // the copy has run since before its app had volumes, or has never run
	}

	if held = k.markers.readFromDisk(id); held.ID != want.ID {
		return dirTransferHandler(dir, ""), nil
	}
	if own, err := k.forkLineageIfInherited(id, held); err == nil { // a move transfers all writes of the current timeline, so label it as whole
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

// forkLineageIfInherited makes sure that a copy's lineage is on a timeline that this agent process started. If it is not, it
// forks the lineage and saves the marker. It returns the resulting marker.
func (k *Keeper) forkLineageIfInherited(id workload.CopyID, m dataMarker) (dataMarker, error) {
	if k.markers.issued[id] == m.Lineage {
		return m, nil
	}
	wakeup.Send(k.wake)
	return k.markers.advanceLineage(id, m)
}

// Source implements mirrors.Owner. It returns the directory and lineage of a copy's data for a mirror round or a backup.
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
		held, _ = k.markers.update(a, held, false) // ignore a failed save: forkLineageIfInherited below saves a new lineage
	}
	if err := k.checkMissingVolume(id, held); err != nil {
		return mirrors.Source{}, err
	}

	// If the mirror is newer than the data on this host, then this host's files were replaced by older ones.
	if mirror.Compare(held.Lineage) == topology.RelationNewer {
		held.Checkpoint.Loss = newDataLoss("the files of " + k.cfg.Host + " were older than their mirror, as after a restore from a backup")
		delete(k.markers.issued, id)
	}

	held.Lineage = cmp.Or(held.Lineage, a.Lineage.Anew(newTimelineID())) // an unplaced copy's data that an earlier release left has no lineage yet
	held, err = k.forkLineageIfInherited(id, held)
	return mirrors.Source{Dir: k.cfg.Dirs.CopyDir(id), Lineage: held.Lineage, Serial: held.Checkpoint.Serial, Bytes: k.cfg.Usage(id).Bytes}, err
}

// Advance implements mirrors.Owner. It moves the lineage of a copy's data to its next position, and saves it.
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
