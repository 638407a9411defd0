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
	"github.com/ganglion-mesh/ganglion/internal/durable"
	"github.com/ganglion-mesh/ganglion/internal/notify"
	"github.com/ganglion-mesh/ganglion/workload"
	"github.com/ganglion-mesh/ganglion/workload/program"
	"github.com/ganglion-mesh/ganglion/workload/removed"
	"github.com/ganglion-mesh/ganglion/workload/transfer"
)

// This file alone replaces, sets aside and deletes the data of copies and mirrors.

// Overwrites implements mirrors.Owner: only an ancestor of the arriving data is overwritten. If one
// side is of an earlier release, a mirror counts as an ancestor unless the copy has lost writes since.
func (k *Keeper) Overwrites(o topology.MirrorOrder, held transfer.MirrorState, arriving topology.Lineage) bool {
	mirror := topology.ParseLineage(held.Label)
	if mirror == "" || arriving == "" {
		return mirror == arriving || held.Taken.UnixMilli() >= o.LossAt
	}
	r := mirror.Compare(arriving)
	return r == topology.RelationOlder || r == topology.RelationSame
}

// mirrorPart ends the removed.Entry.Part of a mirror.
const mirrorPart = "-mirror"

// SetMirrorAside implements mirrors.Owner. It does not take settling, under which place waits for holders.
func (k *Keeper) SetMirrorAside(id workload.CopyID, tree string, st transfer.MirrorState) error {
	return k.setTreeAside(tree, id.App, strconv.Itoa(id.N)+mirrorPart, topology.ParseLineage(st.Label))
}

// setTransferAside ends a complete transfer that may have been the data of its copy, and was never placed.
func (k *Keeper) setTransferAside(n note) error {
	if err := k.setTreeAside(filepath.Join(k.incoming(n.ID), transfer.Data), n.App, strconv.Itoa(n.N), n.Lineage); err != nil {
		return err
	}
	return removeIncoming(k.incoming(n.ID))
}

func (k *Keeper) setTreeAside(tree, app, part string, l topology.Lineage) error {
	defer notify.Send(k.wake)
	root, err := os.OpenRoot(filepath.Dir(tree))
	if err != nil {
		return err
	}
	defer root.Close()
	return k.cfg.Removed.Labelling(app, part, removed.Label{Lineage: string(l)}, func() error { return k.cfg.Removed.Remove(root, filepath.Base(tree), app, part) })
}

// setAside moves the directory of a stopped copy to removed/. The caller holds settling.
func (k *Keeper) setAside(ctx context.Context, id workload.CopyID) error {
	return k.giveUp(id, func() error { return k.cfg.Dirs.ReplaceDir(ctx, id, "") })
}

// giveUp labels what a driver moves to removed/, and removes the marker of the copy.
func (k *Keeper) giveUp(id workload.CopyID, remove func() error) error {
	defer notify.Send(k.wake)
	var label removed.Label
	if m := k.markers.stored(id); m.ID != 0 {
		label = removed.Label{ID: k.leftID(id, m), Lineage: string(k.markers.following(id, m))}
	}
	if err := k.cfg.Removed.Labelling(id.App, strconv.Itoa(id.N), label, remove); err != nil {
		return err
	}
	delete(k.markers.issued, id)
	if err := os.Remove(k.cfg.file(id, idSuffix)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

var errNotBrought = errors.New("the files of the transfer are gone")

// place makes the data of a complete transfer that of a stopped copy. The marker is saved before the
// last rename, so after a crash it says whether a transfer without files has been placed.
func (k *Keeper) place(ctx context.Context, id workload.CopyID, want topology.Data) (marker, error) {
	n, _ := k.brought(id, want.ID)
	tree := filepath.Join(k.incoming(want.ID), transfer.Data)
	if err := k.collect(ctx, n, tree); err != nil {
		return marker{}, err
	}
	if !exists(tree) {
		if m := k.markers.stored(id); m.ID == want.ID {
			return m, nil
		}
		return marker{}, errNotBrought
	}
	m := marker{ID: want.ID, Lineage: n.Lineage.Fork(want.ID)}
	if err := k.setAside(ctx, id); err != nil {
		return m, err
	}
	if err := k.cfg.save(k.cfg.file(id, idSuffix), m); err != nil {
		return m, err
	}
	k.log.Info("data of a copy takes its place", "copy", id.String(), "transfer", want.ID)
	return m, k.cfg.Dirs.ReplaceDir(ctx, id, tree)
}

// collect renames the mirror or the kept data that a note names to tree, if it is still there.
func (k *Keeper) collect(ctx context.Context, n note, tree string) error {
	if n.Mirror != 0 {
		return k.Mirrors.Take(ctx, n.copy(), n.Mirror, tree)
	}
	if n.Kept == "" || exists(tree) {
		return nil
	}
	e, ok := k.entry(n.Kept)
	if !ok {
		return nil
	}
	if err := program.MoveDir(e.Path, tree); err != nil {
		return err
	}
	return k.cfg.Removed.Delete(e) // its label
}

// Claim sets aside what a deleted app has left to a copy of the app that was declared at the index created.
func (k *Keeper) Claim(ctx context.Context, id workload.CopyID, created uint64) error {
	k.settling.Lock()
	defer k.settling.Unlock()
	return k.claim(ctx, id, created)
}

func (k *Keeper) claim(ctx context.Context, id workload.CopyID, created uint64) error {
	purge := func() error {
		if err := k.purgeBefore(ctx, id, created, k.cfg.Purge); err != nil {
			return fmt.Errorf("remove the files of a deleted app of this name: %w", err)
		}
		return nil
	}
	// A recovered log may lack an app, which then finds its data when it is declared again.
	if m := k.markers.stored(id); m.ID != 0 && m.ID < created && topology.Recoveries(m.ID) == topology.Recoveries(created) {
		if err := purge(); err != nil {
			return err
		}
	}
	return k.cfg.Earlier(id, created, purge)
}

// Purge has purge remove the files of a copy, unless its data has come at the index before or later.
func (k *Keeper) Purge(ctx context.Context, id workload.CopyID, before uint64, purge func(context.Context, workload.CopyID) error) error {
	k.settling.Lock()
	defer k.settling.Unlock()
	return k.purgeBefore(ctx, id, before, purge)
}

func (k *Keeper) purgeBefore(ctx context.Context, id workload.CopyID, before uint64, purge func(context.Context, workload.CopyID) error) error {
	if k.markers.stored(id).ID >= before {
		return nil
	}
	return k.giveUp(id, func() error { return purge(ctx, id) })
}

// Clear sets aside all that is left in the directories of copies, for a host that is being removed.
func (k *Keeper) Clear(dirs []string) error {
	k.settling.Lock()
	defer k.settling.Unlock()
	for _, path := range k.notes() {
		var n note
		if filepath.Base(path) == doneFile && durable.Read(path, fileFormat, &n) == nil {
			if err := k.setTransferAside(n); err != nil {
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

// Delete deletes kept data for good.
func (k *Keeper) Delete(ctx context.Context, id string) error {
	defer notify.Send(k.wake)
	e, err := k.findKept(ctx, id)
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

// Expire deletes the entries of removed/ that have been kept for long enough and are not needed. On a full
// disk it deletes at least the oldest, and then reports that it has. A host without a mesh has no Keeper.
func Expire(store *removed.Store, needed func(removed.Entry) bool, log *slog.Logger) (madeRoom bool) {
	list := store.List()
	full := len(list) > 0 && room.Full(list[0].Path)
	if len(expired(list, time.Now(), full)) == 0 {
		return false
	}
	for _, e := range expired(slices.DeleteFunc(list, needed), time.Now(), full) {
		log.Info("delete removed data", "path", e.Path, "kept_until", e.Until, "disk_full", full)
		if err := store.Delete(e); err != nil {
			log.Warn("delete removed data", "error", err)
		} else {
			madeRoom = full
		}
	}
	return madeRoom
}

// expired returns the entries to delete from a list that is sorted oldest first. On a full disk
// it returns at least the oldest.
func expired(list []removed.Entry, now time.Time, full bool) []removed.Entry {
	n := 0
	for n < len(list) && !list[n].Until.After(now) {
		n++
	}
	if n == 0 && full && len(list) > 0 {
		n = 1
	}
	return list[:n]
}
