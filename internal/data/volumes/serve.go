//go:build linux

package volumes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/data/backups"
	"github.com/ganglion-mesh/ganglion/internal/data/transfer"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// ErrNotOrdered is returned when another host asks for data that the leader has not instructed this host to send to it.
var ErrNotOrdered = errors.New("no transfer of data to that host is under way here")

// OutgoingTransferHandler returns the HTTP handler from which the named host fetches the transfer with this ID. The current assignments must
// contain that transfer, from this host to that one.
func (mgr *Manager) OutgoingTransferHandler(ctx context.Context, destHost string, transferID uint64) (http.Handler, error) {
	s, _ := mgr.currentAssignments()
	i := slices.IndexFunc(s.Transfers, func(o state.TransferOrder) bool {
		return o.ID == transferID && o.To == destHost && o.Source.Snapshot == "" && cmp.Or(o.Source.Holder.Host, o.From) == mgr.cfg.Host
	})
	if i < 0 {
		return nil, ErrNotOrdered
	}

	copy := newTransferRecord(s.Era, s.Transfers[i]).copyID()
	switch from := s.Transfers[i].Source; {
	case from.Kept != "":
		e, err := mgr.ensureDataInTrash(ctx, from.Kept)
		return dirTransferHandler(e.Path, mgr.lineageOfTrashEntry(e)), err
	case from.Holder.ID != 0:
		return mgr.mirrorDataHandler(copy, from.Holder.ID), nil
	}

	j := slices.IndexFunc(s.Assignments, func(a state.Assignment) bool { return workload.CopyID(a.Placement.Key()) == copy })
	switch o := s.Transfers[i]; {
	case j >= 0:
		return mgr.copyDataHandler(ctx, s.Assignments[j])
	case o.Data.ID != 0: // the data moves even if the copy does not run
		return mgr.copyDataHandler(ctx, state.Assignment{
			Placement: state.Placement{App: o.App, N: o.N}, Spec: o.Spec, Created: o.Created, Data: o.Data, Checkpoint: o.Checkpoint,
		})
	}
	return nil, ErrNotOrdered
}

// copyDataHandler returns a handler that serves the data of a local copy.
func (mgr *Manager) copyDataHandler(ctx context.Context, a state.Assignment) (http.Handler, error) {
	mgr.dirMu.Lock()
	defer mgr.dirMu.Unlock()
	id, want := assignedCopyID(a), a.Data
	if err := mgr.claimCopyDirLocked(ctx, id, a.Created); err != nil {
		return nil, err
	}
	if want.ID == 0 { // a copy without volumes has no metadata
		return dirTransferHandler(mgr.cfg.Dirs.CopyDir(id), ""), mgr.saveChangedFiles(id)
	}
	metadata, err := mgr.metadata.read(a)
	if err != nil {
		return nil, err
	}

	dir := mgr.cfg.Dirs.CopyDir(id)
	switch nextDataPrepStep(a, metadata.ID, mgr.hasDataArrived(id, want)) {
	case stepNone:
		metadata, _ = mgr.metadata.refreshFromVolumes(a, metadata, false) // ignore a failed save, so that data can be moved off a full disk
		if err := mgr.checkMissingVolume(id, metadata); err != nil {
			return nil, err
		}
		if !exists(dir) && (metadata.Checkpoint.Filled != "" || len(a.Spec.Volumes) == 0) {
			return nil, fmt.Errorf("the directory %s of %s is missing", dir, id)
		}
	case stepInstall: // the copy was never started here
		if err := mgr.prepareCopyDataLocked(ctx, id, want); err != nil {
			return nil, err
		}
	// The copy is meant to start with empty volumes, and has not started yet. Any files in its directory are stale, so do
	// not send them.
	case stepClear:
		return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			http.Error(w, "the copy has no data yet", http.StatusGone)
		}), nil
	case stepDataLost:
		return nil, fmt.Errorf("the data of %s, which was moved to this host, is not here", id)
	// The directory has no metadata for this data yet, because the copy never ran or got its volumes after it started. Send
	// whatever is there.
	case stepAdopt:
	}

	if err := mgr.saveChangedFiles(id); err != nil {
		return nil, err
	}
	if metadata = mgr.metadata.readFromDisk(id); metadata.ID != want.ID {
		return dirTransferHandler(dir, ""), nil
	}
	// After a move, this host makes no further writes to the data. So mark the version as including every write that this
	// host has made.
	if forked, err := mgr.branchLineageAfterRestart(id, metadata); err == nil {
		metadata.Lineage = forked.Lineage.AtEndOfBranch()
	}
	return dirTransferHandler(dir, metadata.Lineage), nil
}

func (mgr *Manager) saveChangedFiles(id workload.CopyID) error {
	if mgr.cfg.SaveChangedFiles == nil {
		return nil
	}
	return mgr.cfg.SaveChangedFiles(id)
}

func dirTransferHandler(dir string, l topology.Lineage) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set(transfer.HeaderLabel, string(l))
		transfer.Source{Dir: dir}.ServeHTTP(w, r)
	})
}

// mirrorDataHandler returns a handler that serves the mirror from which a copy is to start on another host.
func (mgr *Manager) mirrorDataHandler(id workload.CopyID, mirror uint64) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		tree, lineage, release, err := mgr.Mirrors.LockMirrorDir(r.Context(), id, mirror)
		if err != nil {
			http.Error(w, err.Error(), http.StatusConflict)
			return
		}
		defer release()
		dirTransferHandler(tree, lineage).ServeHTTP(w, r)
	})
}

// branchLineageAfterRestart starts a new branch of a copy's lineage, unless this agent process has written the current
// version itself. That keeps version numbers unique even if the disk was rolled back while no agent ran. It returns the
// updated metadata.
func (mgr *Manager) branchLineageAfterRestart(id workload.CopyID, m copyDirMetadata) (copyDirMetadata, error) {
	if mgr.metadata.lastSavedLineage[id] == m.Lineage {
		return m, nil
	}
	wakeup.Send(mgr.wake)
	return mgr.metadata.saveNextDataVersion(id, m)
}

// Source returns the directory and version of a copy's data, for a round or a backup to read from. It implements
// mirrors.DataManager.
func (mgr *Manager) Source(id workload.CopyID, want state.Data, mirrorVersion topology.Lineage) (backups.Source, error) {
	mgr.dirMu.Lock()
	defer mgr.dirMu.Unlock()
	s, _ := mgr.currentAssignments()
	a := assignmentWithData(s, id, want)
	metadata, err := mgr.metadata.read(a)
	if err != nil {
		return backups.Source{}, err
	}
	if metadata.ID != want.ID || mgr.hasDataArrived(id, want) {
		return backups.Source{}, transfer.ErrNoSource
	}

	if len(a.Spec.Volumes) > 0 {
		// A failed save can be ignored here. If the data's lineage has changed, it is saved again below, and that error is
		// returned.
		metadata, _ = mgr.metadata.refreshFromVolumes(a, metadata, false)
	}
	if err := mgr.checkMissingVolume(id, metadata); err != nil {
		return backups.Source{}, err
	}

	// If the mirror is newer than the data on this host, then this host's files were replaced by older ones.
	if mirrorVersion.Compare(metadata.Lineage) == topology.RelationNewer {
		metadata.Checkpoint.Loss = newDataLoss("the files of " + mgr.cfg.Host + " were older than their mirror, as after a restore from a backup")
		delete(mgr.metadata.lastSavedLineage, id)
	}

	// Earlier releases recorded no lineage, and it is added only for assigned copies. Start one now if it is missing.
	metadata.Lineage = cmp.Or(metadata.Lineage, a.Lineage.RestartHistory(newTimelineID()))
	metadata, err = mgr.branchLineageAfterRestart(id, metadata)
	return backups.Source{Dir: mgr.cfg.Dirs.CopyDir(id), Lineage: metadata.Lineage, Serial: metadata.Checkpoint.Serial, Bytes: mgr.cfg.Usage(id).Bytes}, err
}

// Advance increments the version of a copy's data, saves it, and returns it. It implements mirrors.DataManager.
func (mgr *Manager) Advance(id workload.CopyID, want state.Data) (topology.Lineage, error) {
	mgr.dirMu.Lock()
	defer mgr.dirMu.Unlock()
	metadata := mgr.metadata.readFromDisk(id)
	if metadata.ID != want.ID || metadata.Lineage != mgr.metadata.lastSavedLineage[id] {
		return "", errors.New("the data was replaced during the round")
	}
	metadata, err := mgr.metadata.saveNextDataVersion(id, metadata)
	return metadata.Lineage, err
}
