//go:build linux

package volumes

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// cleanupInterval is how often a Manager cleans up after copies that have moved and transfers that have ended.
const cleanupInterval = 20 * time.Second

// recordCopiesThatMayMoveAway writes a .sent file for each copy that may end up on another host, through a move or a recovery
// from a mirror or backup. The periodic cleanup uses these files to find old directories. It cannot rely on seeing the move
// in the assignments, because a host can skip intermediate versions of them. Failed writes are retried on the next call.
func (mgr *Manager) recordCopiesThatMayMoveAway(s state.HostAssignments) {
	mayLeave := func(key topology.CopyKey) {
		if path := mgr.cfg.copyFilePath(workload.CopyID(key), sentSuffix); !exists(path) {
			mgr.unsavedRecords[path] = transferRecord{App: key.App, N: key.N}
		}
	}
	for _, o := range s.Mirrors {
		if o.Home == mgr.cfg.Host {
			mayLeave(o.Copy)
		}
	}
	for _, o := range s.Backups {
		mayLeave(o.Copy)
	}

	for _, o := range s.Transfers {
		record := newTransferRecord(s.Era, o)
		path := mgr.cfg.copyFilePath(record.copyID(), sentSuffix)
		if o.From != mgr.cfg.Host || o.Files { // the assignments retire the directory of a copy without volumes
			continue
		}
		var old transferRecord
		if err := durable.Read(path, fileFormat, &old); err == nil && old == record {
			continue
		}
		mgr.unsavedRecords[path] = record
	}

	for path, record := range mgr.unsavedRecords {
		if err := mgr.cfg.saveJSON(path, record); err != nil {
			mgr.log.Debug("note that a copy moves", "copy", record.copyID().String(), "error", err)
			continue
		}
		delete(mgr.unsavedRecords, path)
	}
}

// cleanUpTransfers removes the directories of copies that have left with their data, and the remains of
// ended transfers. It asks the leader, because assignments do not say why a copy is absent.
func (mgr *Manager) cleanUpTransfers(ctx context.Context) {
	s, _ := mgr.currentAssignments()
	asked := map[string]*homes{}
	for _, path := range mgr.transferRecordPaths() {
		var record transferRecord
		if err := durable.Read(path, fileFormat, &record); err != nil {
			mgr.log.Warn("read a note of data of a copy", "error", err)
			continue
		}
		sent := strings.HasSuffix(path, sentSuffix)
		if isCopyDataMoving(s, record.copyID()) || sent && (mgr.isMirroredFromHere(s, record.copyID()) || isBackedUpHere(s, record.copyID())) {
			continue
		}
		if sent && isAssignedHere(s, record.copyID()) { // the copy has stayed, or has come back
			_ = os.Remove(path) // retried next time
			continue
		}

		if asked[record.App] == nil {
			asked[record.App] = mgr.fetchHomes(ctx, record.App)
		}
		if asked[record.App].err != nil {
			continue // retried next time
		}
		if err := mgr.cleanUpEndedTransfer(ctx, path, record, asked[record.App].forCopy(record.copyID())); err != nil {
			mgr.log.Warn("tidy up data of a copy", "copy", record.copyID().String(), "error", err)
		}
	}

	if err := mgr.removeAbortedTransfers(s); err != nil {
		mgr.log.Warn("remove the files of an aborted transfer", "error", err)
	}
}

// isCopyDataMoving reports whether the data of a copy is on its way from or to this host.
func isCopyDataMoving(s state.HostAssignments, id workload.CopyID) bool {
	return slices.ContainsFunc(s.Transfers, func(o state.TransferOrder) bool { return o.App == id.App && o.N == id.N })
}

// isMirroredFromHere reports whether a copy has a mirror, and this host is the mirror's source because it has the copy's
// data.
func (mgr *Manager) isMirroredFromHere(s state.HostAssignments, id workload.CopyID) bool {
	return slices.ContainsFunc(s.Mirrors, func(o state.MirrorOrder) bool { return workload.CopyID(o.Copy) == id && o.Home == mgr.cfg.Host })
}

// isBackedUpHere reports whether this host, which has the data of a copy, makes the backups of that copy itself.
func isBackedUpHere(s state.HostAssignments, id workload.CopyID) bool {
	return slices.ContainsFunc(s.Backups, func(o state.BackupOrder) bool { return workload.CopyID(o.Copy) == id })
}

// isAssignedHere reports whether a copy is assigned to this host, even if it is stopped.
func isAssignedHere(s state.HostAssignments, id workload.CopyID) bool {
	return slices.ContainsFunc(s.Assignments, func(a state.Assignment) bool { return workload.CopyID(a.Placement.Key()) == id })
}

// homes is the leader's answer to which hosts have the data of an app's copies.
type homes struct {
	data []topology.CopyData
	err  error
}

func (mgr *Manager) fetchHomes(ctx context.Context, app string) *homes {
	data, known, err := mgr.cfg.Where(ctx, app)
	if !known {
		data = nil
	}
	return &homes{data, err}
}

// forCopy returns where the data of a copy is, or the zero value if it has none.
func (l *homes) forCopy(id workload.CopyID) topology.CopyData {
	for _, d := range l.data {
		if d.Copy == id.String() {
			return d
		}
	}
	return topology.CopyData{}
}

// cleanUpEndedTransfer decides what to do with the files of a finished transfer, based on where the leader says the copy's
// data is now. It installs them, moves them to the trash, or deletes them. A leader of an earlier release may leave
// location.Number zero.
func (mgr *Manager) cleanUpEndedTransfer(ctx context.Context, path string, record transferRecord, location topology.CopyData) error {
	mgr.dirMu.Lock()
	defer mgr.dirMu.Unlock()
	id := record.copyID()
	s, _ := mgr.currentAssignments() // read again: the assignments may have changed while the leader was asked
	here, metadata := location.Host == mgr.cfg.Host, mgr.metadata.readFromDisk(id)
	switch {
	case isCopyDataMoving(s, id) || !exists(path):
		return nil
	case strings.HasSuffix(path, sentSuffix):
		if location.Host != "" && !here && location.OlderHost != mgr.cfg.Host && !isAssignedHere(s, id) && (location.Number == 0 || metadata.ID < location.Number) {
			mgr.log.Info("a copy has gone with its data: removing its old directory", "copy", id.String(), "to", location.Host)
			if err := mgr.moveCopyDirToTrash(ctx, id); err != nil {
				return err
			}
		}
		return os.Remove(path)
	case here && (location.Number == record.ID || location.Number == 0 && metadata.ID <= record.ID && !isAssignedHere(s, id)):
		// the transfer holds the copy's current data: install it, though the copy does not run
		return mgr.prepareCopyDataLocked(ctx, id, state.Data{ID: record.ID, Origin: state.DataMoved})
	case location.Number != 0 && location.Number < record.ID: // the move was abandoned and the copy still uses its original data
		return removeIncomingTransfer(filepath.Dir(path))
	case slices.ContainsFunc(s.Assignments, func(a state.Assignment) bool {
		return assignedCopyID(a) == id && (a.Data.ID == record.ID || a.Placement.FilesFrom == record.ID)
	}):
		return nil
	}
	return mgr.moveTransferToTrash(record)
}

// transferRecordPaths returns the paths of all transfer records: the .sent files of outgoing data, and the done files of
// complete incoming transfers.
func (mgr *Manager) transferRecordPaths() []string {
	sent, _ := filepath.Glob(filepath.Join(mgr.cfg.Dir, "*"+sentSuffix))
	done, _ := filepath.Glob(filepath.Join(mgr.cfg.Dir, incomingDir, "*", doneFile))
	return append(sent, done...)
}

// removeAbortedTransfers removes the directories of transfers that were aborted before they were complete.
func (mgr *Manager) removeAbortedTransfers(s state.HostAssignments) error {
	mgr.dirMu.Lock()
	defer mgr.dirMu.Unlock()
	dir := filepath.Join(mgr.cfg.Dir, incomingDir)
	list, err := os.ReadDir(dir)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	for _, e := range list {
		wanted := slices.ContainsFunc(s.Transfers, func(o state.TransferOrder) bool {
			return mgr.incomingTransferDir(o.ID) == filepath.Join(dir, e.Name())
		})
		if !wanted && !exists(filepath.Join(dir, e.Name(), doneFile)) {
			err = errors.Join(err, removeIncomingTransfer(filepath.Join(dir, e.Name())))
		}
	}
	return err
}
