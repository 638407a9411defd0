//go:build linux

package data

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

	"github.com/ganglion-mesh/ganglion/agent/room"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/workload"
	"github.com/ganglion-mesh/ganglion/workload/program"
	"github.com/ganglion-mesh/ganglion/workload/removed"
	"github.com/ganglion-mesh/ganglion/workload/transfer"
)

// All code that replaces, trashes or deletes the data of copies and mirrors is in this source file.

// Overwrites reports whether an incoming update may replace a mirror's contents. That is safe if the update is the same
// version of the data or a later one. Earlier releases recorded no data history. If only one side has a history, the mirror
// is protected if it predates a loss of data on the source. It implements mirrors.Owner.
func (k *Keeper) Overwrites(o topology.MirrorOrder, held transfer.MirrorState, arriving topology.Lineage) bool {
	mirror := topology.ParseLineage(held.Label)
	if mirror == "" || arriving == "" {
		return mirror == arriving || held.Taken.UnixMilli() >= o.LossAt
	}
	r := mirror.Compare(arriving)
	return r == topology.RelationOlder || r == topology.RelationSame
}

// mirrorPart is appended to the copy's number to name a mirror in the trash directory, as in "0-mirror".
const mirrorPart = "-mirror"

// SetMirrorAside moves a mirror's files to the trash directory. It implements mirrors.Owner. It must not lock dirMu, because
// installTransferredData holds that lock while it waits for the mirror.
func (k *Keeper) SetMirrorAside(id workload.CopyID, tree string, st transfer.MirrorState) error {
	return k.moveTreeToRemoved(tree, id.App, strconv.Itoa(id.N)+mirrorPart, topology.ParseLineage(st.Label))
}

// moveTransferToRemoved disposes of data that arrived completely but was never used. The files go to the trash directory
// instead of being deleted, because they may have been the copy's latest data.
func (k *Keeper) moveTransferToRemoved(n transferRecord) error {
	if err := k.moveTreeToRemoved(filepath.Join(k.incomingTransferDir(n.ID), transfer.Data), n.App, strconv.Itoa(n.N), n.Lineage); err != nil {
		return err
	}
	return removeIncomingTransfer(k.incomingTransferDir(n.ID))
}

func (k *Keeper) moveTreeToRemoved(tree, app, part string, l topology.Lineage) error {
	defer wakeup.Send(k.wake)
	root, err := os.OpenRoot(filepath.Dir(tree))
	if err != nil {
		return err
	}
	defer root.Close()
	return k.cfg.Removed.Labelling(app, part, removed.Label{Lineage: string(l)}, func() error { return k.cfg.Removed.Remove(root, filepath.Base(tree), app, part) })
}

// moveCopyDirToRemoved moves a stopped copy's directory to the trash directory (removed/). The caller holds dirMu.
func (k *Keeper) moveCopyDirToRemoved(ctx context.Context, id workload.CopyID) error {
	return k.removeCopyData(id, func() error { return k.cfg.Dirs.ReplaceDir(ctx, id, "") })
}

// removeCopyData runs a callback that moves a copy's directory to the trash. It labels the trash entry with the data's ID
// and history, so that the data can be recovered. It then deletes the copy's metadata file.
func (k *Keeper) removeCopyData(id workload.CopyID, remove func() error) error {
	defer wakeup.Send(k.wake)
	var label removed.Label
	if m := k.markers.readFromDisk(id); m.ID != 0 {
		label = removed.Label{ID: k.keptDataIDOfCopy(id, m), Lineage: string(k.markers.nextLineage(id, m))}
	}
	if err := k.cfg.Removed.Labelling(id.App, strconv.Itoa(id.N), label, remove); err != nil {
		return err
	}
	delete(k.markers.issued, id)
	if err := os.Remove(k.cfg.copyFilePath(id, idSuffix)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

var errTransferFilesGone = errors.New("the files of the transfer are gone")

// installTransferredData replaces a stopped copy's directory with newly received data. It writes the transfer's ID to the
// copy's metadata file before the final rename. A retry after a crash may find the received files gone. If the metadata has
// that ID, they were installed; otherwise they are lost.
func (k *Keeper) installTransferredData(ctx context.Context, id workload.CopyID, want topology.Data) (dataMarker, error) {
	n, _ := k.completedTransfer(id, want.ID)
	tree := filepath.Join(k.incomingTransferDir(want.ID), transfer.Data)
	if err := k.moveMirrorOrKeptDataTo(ctx, n, tree); err != nil {
		return dataMarker{}, err
	}
	if !exists(tree) {
		if m := k.markers.readFromDisk(id); m.ID == want.ID {
			return m, nil
		}
		return dataMarker{}, errTransferFilesGone
	}

	m := dataMarker{ID: want.ID, Lineage: n.Lineage.Fork(want.ID)}
	if err := k.moveCopyDirToRemoved(ctx, id); err != nil {
		return m, err
	}
	if err := k.cfg.saveJSON(k.cfg.copyFilePath(id, idSuffix), m); err != nil {
		return m, err
	}
	k.log.Info("data of a copy takes its place", "copy", id.String(), "transfer", want.ID)
	return m, k.cfg.Dirs.ReplaceDir(ctx, id, tree)
}

// moveMirrorOrKeptDataTo handles a transfer whose source is already on this host, either as a mirror or in the trash
// directory. It moves those files to destDir. For other transfers, or if the files were moved before, it does nothing.
func (k *Keeper) moveMirrorOrKeptDataTo(ctx context.Context, n transferRecord, tree string) error {
	if n.Mirror != 0 {
		return k.Mirrors.Take(ctx, n.copyID(), n.Mirror, tree)
	}
	if n.Kept == "" || exists(tree) {
		return nil
	}
	e, ok := k.removedEntryByKeptID(n.Kept)
	if !ok {
		return nil
	}
	if err := program.MoveDir(e.Path, tree); err != nil {
		return err
	}
	return k.cfg.Removed.Delete(e) // the files are gone from the trash, so this only removes their metadata
}

// Claim keeps a new app from inheriting the files of a deleted app of the same name, by moving them to the trash. The new
// app is identified by the Raft index of its creation.
func (k *Keeper) Claim(ctx context.Context, id workload.CopyID, created uint64) error {
	k.dirMu.Lock()
	defer k.dirMu.Unlock()
	return k.claimCopyDirLocked(ctx, id, created)
}

func (k *Keeper) claimCopyDirLocked(ctx context.Context, id workload.CopyID, created uint64) error {
	purge := func() error {
		if err := k.purgeDataOlderThan(ctx, id, created, k.cfg.Purge); err != nil {
			return fmt.Errorf("remove the files of a deleted app of this name: %w", err)
		}
		return nil
	}

	// Data that is older than the app belongs to a deleted app of the same name, so purge it. The exception is a disaster
	// recovery in between, which can lose apps from the Raft log. A user who declares such an app again expects to get its
	// data back.
	if m := k.markers.readFromDisk(id); m.ID != 0 && m.ID < created && topology.Recoveries(m.ID) == topology.Recoveries(created) {
		if err := purge(); err != nil {
			return err
		}
	}
	return k.cfg.Earlier(id, created, purge)
}

// Purge removes a copy's files by means of the given function, but only if the data is older than the given Raft index.
func (k *Keeper) Purge(ctx context.Context, id workload.CopyID, before uint64, purge func(context.Context, workload.CopyID) error) error {
	k.dirMu.Lock()
	defer k.dirMu.Unlock()
	return k.purgeDataOlderThan(ctx, id, before, purge)
}

func (k *Keeper) purgeDataOlderThan(ctx context.Context, id workload.CopyID, before uint64, purge func(context.Context, workload.CopyID) error) error {
	if k.markers.readFromDisk(id).ID >= before {
		return nil
	}
	return k.removeCopyData(id, func() error { return purge(ctx, id) })
}

// Clear moves all remaining data of copies, mirrors and complete transfers to removed/, for a host that is being removed
// from the mesh.
func (k *Keeper) Clear(dirs []string) error {
	k.dirMu.Lock()
	defer k.dirMu.Unlock()
	for _, path := range k.transferRecordPaths() {
		var n transferRecord
		if filepath.Base(path) == doneFile && durable.Read(path, fileFormat, &n) == nil {
			if err := k.moveTransferToRemoved(n); err != nil {
				return err
			}
		}
	}

	if err := k.Mirrors.Clear(); err != nil {
		return err
	}
	errs := []error{transfer.Remove(k.cfg.Dir)}
	for _, dir := range dirs {
		errs = append(errs, k.cfg.Removed.Clear(dir))
	}
	return errors.Join(errs...)
}

// Delete permanently deletes an old data directory that this host has retained, given its ID. It fails if a copy still needs
// that data.
func (k *Keeper) Delete(ctx context.Context, id string) error {
	defer wakeup.Send(k.wake)
	e, err := k.findKeptData(ctx, id)
	switch {
	case errors.Is(err, errNotKept):
		return nil
	case err != nil:
		return err
	case k.Needs(e):
		return errors.New("a copy is about to start on it, or has yet to load the dump that replaces it")
	}
	return k.cfg.Removed.Delete(e)
}

// Expire deletes the entries of removed/ that have been kept for long enough and are not needed. On a full disk it deletes
// at least the oldest, and reports whether it has freed space there. It is not a method, because a host without a mesh has
// no Keeper.
func Expire(store *removed.Store, needed func(removed.Entry) bool, log *slog.Logger) (freedSpace bool) {
	list := store.List()
	full := len(list) > 0 && room.Full(list[0].Path)
	if len(expiredEntries(list, time.Now(), full)) == 0 {
		return false
	}
	for _, e := range expiredEntries(slices.DeleteFunc(list, needed), time.Now(), full) {
		log.Info("delete removed data", "path", e.Path, "kept_until", e.Until, "disk_full", full)
		if err := store.Delete(e); err != nil {
			log.Warn("delete removed data", "error", err)
		} else {
			freedSpace = full
		}
	}
	return freedSpace
}

// expiredEntries returns the entries to delete from a list that is sorted oldest first. On a full disk
// it returns at least the oldest.
func expiredEntries(list []removed.Entry, now time.Time, full bool) []removed.Entry {
	n := 0
	for n < len(list) && !list[n].Until.After(now) {
		n++
	}
	if n == 0 && full && len(list) > 0 {
		n = 1
	}
	return list[:n]
}
