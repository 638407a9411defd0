//go:build linux

package data

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/workload"
)

// tidyEvery is how often a Keeper cleans up after copies that have moved and transfers that have ended.
const tidyEvery = 20 * time.Second

// recordCopiesThatMayLeave writes a .sent file for each copy that may end up on another host, through a move or a recovery
// from a mirror or backup. The periodic cleanup uses these files to find old directories. It cannot rely on seeing the move
// in the assignments, because a host can skip intermediate versions of them. Failed writes are retried on the next call.
func (k *Keeper) recordCopiesThatMayLeave(s topology.HostAssignments) {
	mayLeave := func(key topology.CopyKey) {
		if path := k.cfg.copyFilePath(workload.CopyID(key), sentSuffix); !exists(path) {
			k.unsavedNotes[path] = transferRecord{App: key.App, N: key.N}
		}
	}
	for _, o := range s.Mirrors {
		if o.Home == k.cfg.Host {
			mayLeave(o.Copy)
		}
	}
	for _, o := range s.Backups {
		mayLeave(o.Copy)
	}

	for _, o := range s.Transfers {
		n := transferRecordOf(s.Era, o)
		path := k.cfg.copyFilePath(n.copyID(), sentSuffix)
		if o.From != k.cfg.Host {
			continue
		}
		var old transferRecord
		if err := durable.Read(path, fileFormat, &old); err == nil && old == n {
			continue
		}
		k.unsavedNotes[path] = n
	}

	for path, n := range k.unsavedNotes {
		if err := k.cfg.saveJSON(path, n); err != nil {
			k.log.Debug("note that a copy moves", "copy", n.copyID().String(), "error", err)
			continue
		}
		delete(k.unsavedNotes, path)
	}
}

// cleanUpTransfers removes the directories of copies that have left with their data, and the remains of
// ended transfers. It asks the leader, because assignments do not say why a copy is absent.
func (k *Keeper) cleanUpTransfers(ctx context.Context) {
	s, _ := k.currentAssignments()
	asked := map[string]*dataLocations{}
	for _, path := range k.transferRecordPaths() {
		var n transferRecord
		if err := durable.Read(path, fileFormat, &n); err != nil {
			k.log.Warn("read a note of data of a copy", "error", err)
			continue
		}
		sent := strings.HasSuffix(path, sentSuffix)
		if isCopyDataMoving(s, n.copyID()) || sent && (k.isMirroredFromHere(s, n.copyID()) || isBackedUpHere(s, n.copyID())) {
			continue
		}
		if sent && isAssignedHere(s, n.copyID()) { // the copy has stayed, or has come back
			_ = os.Remove(path) // retried next time
			continue
		}

		if asked[n.App] == nil {
			asked[n.App] = k.fetchDataLocations(ctx, n.App)
		}
		if asked[n.App].err != nil {
			continue // retried next time
		}
		if err := k.cleanUpEndedTransfer(ctx, path, n, asked[n.App].forCopy(n.copyID())); err != nil {
			k.log.Warn("tidy up data of a copy", "copy", n.copyID().String(), "error", err)
		}
	}

	if err := k.removeAbortedTransfers(s); err != nil {
		k.log.Warn("remove the files of an aborted transfer", "error", err)
	}
}

// isCopyDataMoving reports whether the data of a copy is on its way from or to this host.
func isCopyDataMoving(s topology.HostAssignments, id workload.CopyID) bool {
	return slices.ContainsFunc(s.Transfers, func(o topology.TransferOrder) bool { return o.App == id.App && o.N == id.N })
}

// isMirroredFromHere reports whether a copy has a mirror, and this host is the mirror's source because it has the copy's
// data.
func (k *Keeper) isMirroredFromHere(s topology.HostAssignments, id workload.CopyID) bool {
	return slices.ContainsFunc(s.Mirrors, func(o topology.MirrorOrder) bool { return workload.CopyID(o.Copy) == id && o.Home == k.cfg.Host })
}

// isBackedUpHere reports whether this host, which has the data of a copy, makes the backups of that copy itself.
func isBackedUpHere(s topology.HostAssignments, id workload.CopyID) bool {
	return slices.ContainsFunc(s.Backups, func(o topology.BackupOrder) bool { return workload.CopyID(o.Copy) == id })
}

// isAssignedHere reports whether a copy is assigned to this host, even if it is stopped.
func isAssignedHere(s topology.HostAssignments, id workload.CopyID) bool {
	return slices.ContainsFunc(s.Assignments, func(a topology.Assignment) bool { return workload.CopyID(a.Placement.Key()) == id })
}

// dataLocations is the leader's answer to which hosts have the data of an app's copies.
type dataLocations struct {
	data []topology.CopyData
	err  error
}

func (k *Keeper) fetchDataLocations(ctx context.Context, app string) *dataLocations {
	data, known, err := k.cfg.Where(ctx, app)
	if !known {
		data = nil
	}
	return &dataLocations{data, err}
}

// forCopy returns where the data of a copy is, or the zero value if it has none.
func (p *dataLocations) forCopy(id workload.CopyID) topology.CopyData {
	for _, d := range p.data {
		if d.Copy == id.String() {
			return d
		}
	}
	return topology.CopyData{}
}

// cleanUpEndedTransfer decides what to do with the files of a finished transfer, based on where the leader says the copy's
// data is now. It installs them, moves them to the trash, or deletes them. A leader of an earlier release may leave
// location.Number zero.
func (k *Keeper) cleanUpEndedTransfer(ctx context.Context, path string, n transferRecord, at topology.CopyData) error {
	k.dirMu.Lock()
	defer k.dirMu.Unlock()
	id := n.copyID()
	s, _ := k.currentAssignments() // read again: the assignments may have changed while the leader was asked
	here, held := at.Host == k.cfg.Host, k.markers.readFromDisk(id)
	switch {
	case isCopyDataMoving(s, id) || !exists(path):
		return nil
	case strings.HasSuffix(path, sentSuffix):
		if at.Host != "" && !here && at.OlderHost != k.cfg.Host && !isAssignedHere(s, id) && (at.Number == 0 || held.ID < at.Number) {
			k.log.Info("a copy has gone with its data: removing its old directory", "copy", id.String(), "to", at.Host)
			if err := k.moveCopyDirToRemoved(ctx, id); err != nil {
				return err
			}
		}
		return os.Remove(path)
	case here && (at.Number == n.ID || at.Number == 0 && held.ID <= n.ID && !isAssignedHere(s, id)): // the transfer holds the copy's current data: install it, though the copy does not run
		return k.prepareCopyDataLocked(ctx, id, topology.Data{ID: n.ID, Origin: topology.DataMoved})
	case at.Number != 0 && at.Number < n.ID: // the move was abandoned and the copy still uses its original data
		return removeIncomingTransfer(filepath.Dir(path))
	case slices.ContainsFunc(s.Assignments, func(a topology.Assignment) bool { return assignedCopyID(a) == id && a.Data.ID == n.ID }):
		return nil
	}
	return k.moveTransferToRemoved(n)
}

// transferRecordPaths returns the paths of all transfer records: the .sent files of outgoing data, and the done files of
// complete incoming transfers.
func (k *Keeper) transferRecordPaths() []string {
	sent, _ := filepath.Glob(filepath.Join(k.cfg.Dir, "*"+sentSuffix))
	done, _ := filepath.Glob(filepath.Join(k.cfg.Dir, incomingDir, "*", doneFile))
	return append(sent, done...)
}

// removeAbortedTransfers removes the directories of transfers that were aborted before they were complete.
func (k *Keeper) removeAbortedTransfers(s topology.HostAssignments) error {
	k.dirMu.Lock()
	defer k.dirMu.Unlock()
	dir := filepath.Join(k.cfg.Dir, incomingDir)
	list, err := os.ReadDir(dir)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	for _, e := range list {
		wanted := slices.ContainsFunc(s.Transfers, func(o topology.TransferOrder) bool {
			return k.incomingTransferDir(o.ID) == filepath.Join(dir, e.Name())
		})
		if !wanted && !exists(filepath.Join(dir, e.Name(), doneFile)) {
			err = errors.Join(err, removeIncomingTransfer(filepath.Join(dir, e.Name())))
		}
	}
	return err
}
