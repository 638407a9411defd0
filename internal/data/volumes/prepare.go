//go:build linux

package volumes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/data/transfer"
	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/internal/spec"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// dataPrepStep is the work needed before a copy can start on its data.
type dataPrepStep int

const (
	stepNone     dataPrepStep = iota // nothing to do: the copy's directory already holds the assigned data
	stepAdopt                        // accept the current content of the copy's directory as the assigned data
	stepInstall                      // replace the copy's directory by the data of a complete transfer
	stepClear                        // start the copy with an empty directory
	stepDataLost                     // the copy's assigned data is missing from this host
)

// nextDataPrepStep decides what must happen to a copy's directory before the copy starts. dataIDOnDisk identifies the data
// in that directory, and is 0 if unknown.
func nextDataPrepStep(a state.Assignment, dataIDOnDisk uint64, transferComplete bool) dataPrepStep {
	switch want := a.Data; {
	case want.ID == 0: // an app without volumes
		return stepNone
	case transferComplete:
		return stepInstall
	case dataIDOnDisk == want.ID:
		return stepNone
	// This host has reported having the assigned data, but the directory now holds something else. So the data is lost.
	case a.Checkpoint.Serial > 0:
	case want.Origin == state.DataFound:
		return stepAdopt
	case want.Origin == state.DataEmpty:
		return stepClear
	}
	return stepDataLost
}

// PrepareCopyData makes sure that a stopped copy's directory holds the data that the leader has assigned to it. It fails if this host
// does not have that data; the copy must not start then.
func (mgr *Manager) PrepareCopyData(ctx context.Context, id workload.CopyID, want state.Data) error {
	mgr.dirMu.Lock()
	defer mgr.dirMu.Unlock()
	return mgr.prepareCopyDataLocked(ctx, id, want)
}

func (mgr *Manager) prepareCopyDataLocked(ctx context.Context, id workload.CopyID, want state.Data) error {
	if want.ID == 0 {
		return nil
	}
	s, _ := mgr.currentAssignments()
	a := assignmentWithData(s, id, want)
	if err := mgr.claimCopyDirLocked(ctx, id, a.Created); err != nil {
		return err
	}
	metadata, err := mgr.metadata.read(a)
	if err != nil {
		return err
	}

	todo := nextDataPrepStep(a, metadata.ID, mgr.hasDataArrived(id, want))
	if todo != stepNone && slices.ContainsFunc(s.Assignments, func(b state.Assignment) bool { return assignedCopyID(b) == id && b.Data != want }) {
		return errors.New("its data is being replaced")
	}
	if todo == stepInstall {
		if metadata, err = mgr.installTransferredData(ctx, id, want); errors.Is(err, errTransferFilesGone) {
			todo = stepDataLost
		} else if err != nil {
			return err
		}
	}

	// Lost data is normally recorded for each volume, which blocks the start below. This app declares no volumes, so fail
	// right here.
	if todo == stepDataLost && len(a.Spec.Volumes) == 0 {
		return &workload.StartError{ID: id, Err: fmt.Errorf("its data is not on this host%s", mgr.missingDataRemedies(id))}
	}
	if todo == stepDataLost && a.Checkpoint.Serial == 0 {
		a.Checkpoint.Filled = cmp.Or(a.Checkpoint.Filled, topology.DirSet(strings.Join(spec.VolumeDirs(a.Spec), " ")))
	}
	if todo == stepClear || todo == stepDataLost {
		if err := mgr.moveCopyDirToTrash(ctx, id); err != nil {
			return err
		}
	}

	metadata, err = mgr.metadata.refreshFromVolumes(a, metadata, true)
	if todo != stepNone { // for unchanged data, ignore a failed save: a full disk must not prevent a restart
		if err != nil {
			return err
		}
		if err := removeIncomingTransfer(mgr.incomingTransferDir(want.ID)); err != nil {
			return err
		}
	}

	wakeup.Send(mgr.wake)
	if err := mgr.checkMissingVolume(id, metadata); err != nil {
		return &workload.StartError{ID: id, Err: err}
	}
	return nil
}

// checkMissingVolume returns an error if the copy's metadata shows that a volume has been lost. The error lists the ways to
// recover.
func (mgr *Manager) checkMissingVolume(id workload.CopyID, m copyDirMetadata) error {
	dir := m.Checkpoint.Missing.First()
	if dir == "" {
		return nil
	}
	r := mgr.missingDataRemedies(id)
	r.Remedies = append(r.Remedies, topology.Remedy{Action: topology.RemedyFiles, Copy: topology.CopyKey(id), Volume: filepath.Base(dir)})
	return fmt.Errorf(topology.WhyDataMissing+"%s is gone%s", filepath.Join(mgr.cfg.Dirs.CopyDir(id), dir), r)
}

// missingDataRemedies returns the ways to recover a copy's missing data that this host knows of. The leader's status lists
// all of them, and only the leader can find that nothing is saved.
func (mgr *Manager) missingDataRemedies(id workload.CopyID) (r topology.Recovery) {
	key := topology.CopyKey(id)
	s, _ := mgr.currentAssignments()
	if slices.ContainsFunc(s.Mirrors, func(o state.MirrorOrder) bool { return o.Copy == key }) {
		r.Remedies = append(r.Remedies, topology.Remedy{Action: topology.RemedyMirror, Copy: key, Host: mgr.cfg.Host})
	}

	// For a clustered app, leave "restore a backup" out of the advice. A restore could overwrite newer data on the other
	// copies, and only the leader knows their state.
	hasBackup := slices.ContainsFunc(s.Mirrors, func(o state.MirrorOrder) bool { return o.Copy == key && o.Backup.To != "" }) ||
		slices.ContainsFunc(s.Backups, func(o state.BackupOrder) bool { return o.Copy == key })
	if hasBackup && !slices.ContainsFunc(s.Assignments, func(a state.Assignment) bool { return a.Placement.Key() == key && a.Spec.HasPeers() }) {
		r.Remedies = append(r.Remedies, topology.Remedy{Action: topology.RemedyBackup, Copy: key})
	}
	return r
}

// hasDataArrived reports whether a transfer of the wanted data of a copy is complete on this host.
func (mgr *Manager) hasDataArrived(id workload.CopyID, want state.Data) bool {
	_, ok := mgr.completedTransfer(id, want.ID)
	return ok
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// removeIncomingTransfer removes the directory of a transfer. It removes the done file first, or a crash could leave partial data
// marked as complete.
func removeIncomingTransfer(dir string) error {
	if err := os.Remove(filepath.Join(dir, doneFile)); err == nil {
		if err := durable.SyncDir(dir); err != nil {
			return err
		}
	}
	return transfer.Remove(dir)
}

// installArrivedTransfers moves completely received data into the copies' directories, without waiting for the copies to
// start. A stopped copy may be dropped from later assignments, which would leave its data stuck in the staging directory.
func (mgr *Manager) installArrivedTransfers(ctx context.Context, s state.HostAssignments) {
	if time.Now().Before(mgr.nextInstall) {
		return
	}
	install := func(id workload.CopyID, want state.Data) {
		if !mgr.hasDataArrived(id, want) {
			return
		}
		if err := mgr.PrepareCopyData(ctx, id, want); err != nil { // the copy's start tries again, and reports any error
			mgr.log.Warn("put data of a copy in its place", "copy", id.String(), "error", err)
			mgr.nextInstall = time.Now().Add(inspectEvery) // the attempt has woken Run, which would repeat it without a pause
		}
	}

	for _, a := range s.Assignments {
		install(assignedCopyID(a), a.Data)
		if _, arrived := mgr.completedTransfer(assignedCopyID(a), a.Placement.FilesFrom); arrived {
			if err := mgr.ClaimCopyDir(ctx, assignedCopyID(a), a.Created); err != nil { // the copy's start tries again, and reports any error
				mgr.log.Warn("put the files of a copy in their place", "copy", assignedCopyID(a).String(), "error", err)
				mgr.nextInstall = time.Now().Add(inspectEvery)
			}
		}
	}

	// A copy that a lower count has removed has no assignment, but its mirrors and backups read its directory.
	for _, o := range s.Mirrors {
		if id := workload.CopyID(o.Copy); o.Home == mgr.cfg.Host && !isAssignedHere(s, id) {
			install(id, o.Data)
		}
	}
	for _, o := range s.Backups {
		if id := workload.CopyID(o.Copy); !isAssignedHere(s, id) {
			install(id, o.Data)
		}
	}
}
