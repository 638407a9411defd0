//go:build linux

package volumes

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/data/transfer"
	"github.com/ganglion-mesh/ganglion/internal/lib/diskwatch"
	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
	"github.com/ganglion-mesh/ganglion/internal/workload/removed"
)

// All code that replaces, trashes or deletes the data of copies and mirrors is in this source file.

// Overwrites reports whether an incoming update may replace a mirror's contents. That is safe if the update is the same
// version of the data or a later one. Earlier releases recorded no lineage. If only one side has a lineage, the mirror
// is protected if it predates a loss of data on the source. It implements mirrors.DataManager.
func (mgr *Manager) Overwrites(o state.MirrorOrder, existing transfer.MirrorState, incomingLineage topology.Lineage) bool {
	mirror := topology.ParseLineage(existing.Label)
	if mirror == "" || incomingLineage == "" {
		return mirror == incomingLineage || existing.Taken.UnixMilli() >= o.LossAt
	}
	r := mirror.Compare(incomingLineage)
	return r == topology.RelationOlder || r == topology.RelationSame
}

// mirrorTrashSuffix is appended to the copy's number to name a mirror in the trash directory, as in "0-mirror".
const mirrorTrashSuffix = "-mirror"

// SetMirrorAside moves a mirror's files to the trash directory. It implements mirrors.DataManager. It must not lock dirMu, because
// installTransferredData holds that lock while it waits for the mirror.
func (mgr *Manager) SetMirrorAside(id workload.CopyID, tree string, st transfer.MirrorState) error {
	return mgr.moveDirToTrash(tree, id.App, strconv.Itoa(id.N)+mirrorTrashSuffix, topology.ParseLineage(st.Label))
}

// moveTransferToTrash disposes of data that arrived completely but was never used. The files go to the trash directory
// instead of being deleted, because they may have been the copy's latest data.
func (mgr *Manager) moveTransferToTrash(record transferRecord) error {
	if err := mgr.moveDirToTrash(filepath.Join(mgr.incomingTransferDir(record.ID), transfer.Data),
		record.App, strconv.Itoa(record.N), record.Lineage); err != nil {
		return err
	}
	return removeIncomingTransfer(mgr.incomingTransferDir(record.ID))
}

func (mgr *Manager) moveDirToTrash(dir, app, entryName string, lineage topology.Lineage) error {
	defer wakeup.Send(mgr.wake)
	root, err := os.OpenRoot(filepath.Dir(dir))
	if err != nil {
		return err
	}
	defer root.Close()
	return mgr.cfg.Removed.RemoveWithLabel(app, entryName, removed.Label{Lineage: string(lineage)}, func() error {
		return mgr.cfg.Removed.SoftDeleteDir(root, filepath.Base(dir), app, entryName)
	})
}

// moveCopyDirToTrash moves a stopped copy's directory to the trash directory (removed/). The caller holds dirMu.
func (mgr *Manager) moveCopyDirToTrash(ctx context.Context, id workload.CopyID) error {
	return mgr.removeCopyData(id, func() error { return mgr.cfg.Dirs.ReplaceDir(ctx, id, "") })
}

// removeCopyData runs a callback that moves a copy's directory to the trash. It labels the trash entry with the data's ID
// and lineage, so that the data can be recovered. It then deletes the copy's metadata file.
func (mgr *Manager) removeCopyData(id workload.CopyID, moveToTrash func() error) error {
	defer wakeup.Send(mgr.wake)
	var label removed.Label
	if m := mgr.metadata.readFromDisk(id); m.ID != 0 {
		label = removed.Label{ID: mgr.keptDataIDOfCopy(id, m), Lineage: string(mgr.metadata.nextDataVersion(id, m))}
	}
	if err := mgr.cfg.Removed.RemoveWithLabel(id.App, strconv.Itoa(id.N), label, moveToTrash); err != nil {
		return err
	}
	delete(mgr.metadata.lastSavedLineage, id)
	if err := os.Remove(mgr.cfg.copyFilePath(id, idSuffix)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

var errTransferFilesGone = errors.New("the files of the transfer are gone")

// installTransferredData replaces a stopped copy's directory with newly received data. It writes the transfer's ID to the
// copy's metadata file before the final rename. A retry after a crash may find the received files gone. If the metadata has
// that ID, they were installed; otherwise they are lost.
func (mgr *Manager) installTransferredData(ctx context.Context, id workload.CopyID, want state.Data) (copyDirMetadata, error) {
	record, _ := mgr.completedTransfer(id, want.ID)
	tree := filepath.Join(mgr.incomingTransferDir(want.ID), transfer.Data)
	if err := mgr.moveLocalTransferSource(ctx, record, tree); err != nil {
		return copyDirMetadata{}, err
	}
	if !exists(tree) {
		if m := mgr.metadata.readFromDisk(id); m.ID == want.ID {
			return m, nil
		}
		return copyDirMetadata{}, errTransferFilesGone
	}

	m := copyDirMetadata{ID: want.ID, Lineage: record.Lineage.Fork(want.ID)}
	if err := mgr.moveCopyDirToTrash(ctx, id); err != nil {
		return m, err
	}
	if err := mgr.cfg.saveJSON(mgr.cfg.copyFilePath(id, idSuffix), m); err != nil {
		return m, err
	}
	mgr.log.Info("data of a copy takes its place", "copy", id.String(), "transfer", want.ID)
	return m, mgr.cfg.Dirs.ReplaceDir(ctx, id, tree)
}

// moveLocalTransferSource handles a transfer whose source is already on this host, either as a mirror or in the trash
// directory. It moves those files to destDir. For other transfers, or if the files were moved before, it does nothing.
func (mgr *Manager) moveLocalTransferSource(ctx context.Context, record transferRecord, destDir string) error {
	if record.Mirror != 0 {
		return mgr.Mirrors.PromoteMirror(ctx, record.copyID(), record.Mirror, destDir)
	}
	if record.Kept == "" || exists(destDir) {
		return nil
	}
	e, ok := mgr.trashEntryByID(record.Kept)
	if !ok {
		return nil
	}
	if err := program.MoveDir(e.Path, destDir); err != nil {
		return err
	}
	return mgr.cfg.Removed.Delete(e) // the files are gone from the trash, so this only removes their metadata
}

// ClaimCopyDir makes sure that a copy's directory holds no files of another copy. It moves those of a deleted app of the same
// name, and those of a retired directory, to the trash. It then installs the files that a copy without volumes has brought
// along. The app is identified by the Raft index of its creation.
func (mgr *Manager) ClaimCopyDir(ctx context.Context, id workload.CopyID, appCreationIndex uint64) error {
	mgr.dirMu.Lock()
	defer mgr.dirMu.Unlock()
	return mgr.claimCopyDirLocked(ctx, id, appCreationIndex)
}

func (mgr *Manager) claimCopyDirLocked(ctx context.Context, id workload.CopyID, appCreationIndex uint64) error {
	if err := mgr.clearFilesOfDeletedAppLocked(ctx, id, appCreationIndex); err != nil {
		return err
	}
	if err := mgr.clearRetiredDirLocked(ctx, id); err != nil {
		return err
	}
	s, _ := mgr.currentAssignments()
	for _, a := range s.Assignments {
		if assignedCopyID(a) == id && a.Placement.FilesFrom != 0 {
			return mgr.installCarriedFiles(ctx, id, a.Placement.FilesFrom)
		}
	}
	return nil
}

// ClearRetiredDir moves a copy's directory to the trash if it must not be used again. isUnused is called while no copy can claim it.
func (mgr *Manager) ClearRetiredDir(ctx context.Context, id workload.CopyID, isUnused func() bool) error {
	mgr.dirMu.Lock()
	defer mgr.dirMu.Unlock()
	if !isUnused() {
		return nil
	}
	return mgr.clearRetiredDirLocked(ctx, id)
}

func (mgr *Manager) clearRetiredDirLocked(ctx context.Context, id workload.CopyID) error {
	return mgr.cfg.Retired(id, func() error {
		if !mgr.cfg.HasFiles(id) {
			return nil
		}
		defer mgr.cfg.HasFiles(id)
		mgr.log.Info("a copy has left its directory for good: setting its files aside", "copy", id.String())
		return mgr.moveCopyDirToTrash(ctx, id)
	})
}

// installCarriedFiles replaces the directory of a copy without volumes by the files of a complete transfer. It does nothing
// if the transfer was installed before. If only the transfer's record is left, a crash has interrupted its removal.
func (mgr *Manager) installCarriedFiles(ctx context.Context, id workload.CopyID, transferID uint64) error {
	if _, arrived := mgr.completedTransfer(id, transferID); !arrived {
		return nil
	}
	if tree := filepath.Join(mgr.incomingTransferDir(transferID), transfer.Data); exists(tree) {
		if err := mgr.moveCopyDirToTrash(ctx, id); err != nil {
			return err
		}
		if err := mgr.cfg.Dirs.ReplaceDir(ctx, id, tree); err != nil {
			return fmt.Errorf("put the files that %s has brought along in their place: %w", id, err)
		}
	}
	mgr.cfg.HasFiles(id)
	return removeIncomingTransfer(mgr.incomingTransferDir(transferID))
}

func (mgr *Manager) clearFilesOfDeletedAppLocked(ctx context.Context, id workload.CopyID, appCreationIndex uint64) error {
	purge := func() error {
		if err := mgr.purgeDataOlderThan(ctx, id, appCreationIndex, mgr.cfg.Purge); err != nil {
			return fmt.Errorf("remove the files of a deleted app of this name: %w", err)
		}
		return nil
	}

	if mgr.metadata.readFromDisk(id).isOfDeletedApp(appCreationIndex) {
		if err := purge(); err != nil {
			return err
		}
	}
	return mgr.cfg.Earlier(id, appCreationIndex, purge)
}

// isOfDeletedApp reports whether the data is older than the app that has its name now. The exception is a disaster recovery
// in between, which can lose apps from the Raft log. A user who declares such an app again expects to get its data back.
func (m copyDirMetadata) isOfDeletedApp(appCreationIndex uint64) bool {
	return m.ID != 0 && m.ID < appCreationIndex && state.RecoveryCountInLogIndex(m.ID) == state.RecoveryCountInLogIndex(appCreationIndex)
}

// Purge removes a copy's files by means of the given function, but only if the data is older than the given Raft index.
func (mgr *Manager) Purge(ctx context.Context, id workload.CopyID, olderThanIndex uint64, purge func(context.Context, workload.CopyID) error) error {
	mgr.dirMu.Lock()
	defer mgr.dirMu.Unlock()
	return mgr.purgeDataOlderThan(ctx, id, olderThanIndex, purge)
}

func (mgr *Manager) purgeDataOlderThan(ctx context.Context, id workload.CopyID, raftIndex uint64, purge func(context.Context, workload.CopyID) error) error {
	if mgr.metadata.readFromDisk(id).ID >= raftIndex {
		return nil
	}
	return mgr.removeCopyData(id, func() error { return purge(ctx, id) })
}

// Clear moves all remaining data of copies, mirrors and complete transfers to removed/, for a host that is being removed
// from the mesh.
func (mgr *Manager) Clear(dirs []string) error {
	mgr.dirMu.Lock()
	defer mgr.dirMu.Unlock()
	for _, path := range mgr.transferRecordPaths() {
		var record transferRecord
		if filepath.Base(path) == doneFile && durable.Read(path, fileFormat, &record) == nil {
			if err := mgr.moveTransferToTrash(record); err != nil {
				return err
			}
		}
	}

	if err := mgr.Mirrors.RemoveAllMirrors(); err != nil {
		return err
	}
	errs := []error{transfer.Remove(mgr.cfg.Dir)}
	for _, dir := range dirs {
		errs = append(errs, mgr.cfg.Removed.SoftDeleteAllIn(dir))
	}
	return errors.Join(errs...)
}

// DeleteRetainedData permanently deletes an old data directory that this host has kept, given its ID. It fails if a copy still needs
// that data.
func (mgr *Manager) DeleteRetainedData(ctx context.Context, id string) error {
	defer wakeup.Send(mgr.wake)
	e, err := mgr.ensureDataInTrash(ctx, id)
	switch {
	case errors.Is(err, errNotKept):
		return nil
	case err != nil:
		return err
	case mgr.IsTrashEntryInUse(e):
		return errors.New("a copy is about to start on it, or has yet to load the dump that replaces it")
	}
	return mgr.cfg.Removed.Delete(e)
}

// Expiry deletes the entries of removed/ when their time has come. It is no part of the Manager, because a host without a mesh
// has none.
type Expiry struct {
	Store *removed.Store
	// Needed reports whether an entry must stay beyond its time. Superseded reports whether the mesh has the same or newer data.
	Needed, Superseded func(removed.Entry) bool
	Deleted            func(e removed.Entry, early bool)
	Logger             *slog.Logger
}

// Run deletes the entries that have been kept for long enough. If there is none and the disk is full, it deletes the oldest entry
// that is superseded. It returns whether it has freed space on a full disk, or else the entries that stay on a full disk.
func (x Expiry) Run() (freedSpace bool, onFullDisk []removed.Entry) {
	list := x.Store.List()
	full := len(list) > 0 && diskwatch.IsDiskFull(list[0].Path)
	if !full && (len(list) == 0 || list[0].Until.After(time.Now())) {
		return false, nil
	}

	list, now := slices.DeleteFunc(list, x.Needed), time.Now()
	for _, e := range expiredEntries(list, now, func(e removed.Entry) bool { return full && x.Superseded(e) }) {
		if err := x.Store.Delete(e); err != nil {
			x.Logger.Warn("delete removed data", "error", err)
			continue
		}
		x.Logger.Info("deleted removed data", "path", e.Path, "kept_until", e.Until, "disk_full", full)
		x.Deleted(e, e.Until.After(now))
		freedSpace = full
	}
	if !full || freedSpace {
		return freedSpace, nil
	}
	return false, list
}

// expiredEntries returns the entries to delete from a list that is sorted oldest first. If none has expired, it returns the oldest
// that may go early.
func expiredEntries(list []removed.Entry, now time.Time, mayGoEarly func(removed.Entry) bool) []removed.Entry {
	n := 0
	for n < len(list) && !list[n].Until.After(now) {
		n++
	}
	if n > 0 {
		return list[:n]
	}
	if i := slices.IndexFunc(list, mayGoEarly); i >= 0 {
		return list[i : i+1]
	}
	return nil
}
