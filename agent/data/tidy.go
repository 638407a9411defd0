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
	"github.com/ganglion-mesh/ganglion/internal/durable"
	"github.com/ganglion-mesh/ganglion/workload"
)

// tidyEvery is how often a Keeper looks for data that copies have left or are to have.
const tidyEvery = 20 * time.Second

// noteSent records which copies may leave with their data, or start elsewhere from a mirror or backup.
// This host may never see the assignments that stop them, if the next ones follow at once. A note that
// a full disk refuses is tried again at each call.
func (k *Keeper) noteSent(s topology.HostAssignments) {
	mayLeave := func(key topology.CopyKey) {
		if path := k.cfg.file(workload.CopyID(key), sentSuffix); !exists(path) {
			k.unsaved[path] = note{App: key.App, N: key.N}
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
		n := noteOf(s.Era, o)
		path := k.cfg.file(n.copy(), sentSuffix)
		if o.From != k.cfg.Host {
			continue
		}
		var old note
		if err := durable.Read(path, fileFormat, &old); err == nil && old == n {
			continue
		}
		k.unsaved[path] = n
	}
	for path, n := range k.unsaved {
		if err := k.cfg.save(path, n); err != nil {
			k.log.Debug("note that a copy moves", "copy", n.copy().String(), "error", err)
			continue
		}
		delete(k.unsaved, path)
	}
}

// tidy removes the directories of copies that have left with their data, and the remains of
// ended transfers. It asks the leader, because assignments do not say why a copy is absent.
func (k *Keeper) tidy(ctx context.Context) {
	s, _ := k.current()
	asked := map[string]*place{}
	for _, path := range k.notes() {
		var n note
		if err := durable.Read(path, fileFormat, &n); err != nil {
			k.log.Warn("read a note of data of a copy", "error", err)
			continue
		}
		sent := strings.HasSuffix(path, sentSuffix)
		if moves(s, n.copy()) || sent && (k.mirrored(s, n.copy()) || savedHere(s, n.copy())) {
			continue
		}
		if sent && placed(s, n.copy()) { // it has stayed, or come back
			_ = os.Remove(path) // retried next time
			continue
		}
		if asked[n.App] == nil {
			asked[n.App] = k.ask(ctx, n.App)
		}
		if asked[n.App].err != nil {
			continue // retried next time
		}
		if err := k.tidyOne(ctx, path, n, asked[n.App].of(n.copy())); err != nil {
			k.log.Warn("tidy up data of a copy", "copy", n.copy().String(), "error", err)
		}
	}
	if err := k.sweep(s); err != nil {
		k.log.Warn("remove the files of an aborted transfer", "error", err)
	}
}

// moves reports whether the data of a copy is on its way from or to this host.
func moves(s topology.HostAssignments, id workload.CopyID) bool {
	return slices.ContainsFunc(s.Transfers, func(o topology.TransferOrder) bool { return o.App == id.App && o.N == id.N })
}

// mirrored reports whether this host is the home of a copy with a mirror.
func (k *Keeper) mirrored(s topology.HostAssignments, id workload.CopyID) bool {
	return slices.ContainsFunc(s.Mirrors, func(o topology.MirrorOrder) bool { return workload.CopyID(o.Copy) == id && o.Home == k.cfg.Host })
}

// savedHere reports whether this host makes the backups of a copy as its home.
func savedHere(s topology.HostAssignments, id workload.CopyID) bool {
	return slices.ContainsFunc(s.Backups, func(o topology.BackupOrder) bool { return workload.CopyID(o.Copy) == id })
}

// placed reports whether a copy is to run here, or would if it were not stopped.
func placed(s topology.HostAssignments, id workload.CopyID) bool {
	return slices.ContainsFunc(s.Assignments, func(a topology.Assignment) bool { return workload.CopyID(a.Placement.Key()) == id })
}

// place is the leader's answer about the data of an app.
type place struct {
	data []topology.CopyData
	err  error
}

func (k *Keeper) ask(ctx context.Context, app string) *place {
	data, known, err := k.cfg.Where(ctx, app)
	if !known {
		data = nil
	}
	return &place{data, err}
}

// of returns where the data of a copy is, empty if it has none.
func (p *place) of(id workload.CopyID) topology.CopyData {
	for _, d := range p.data {
		if d.Copy == id.String() {
			return d
		}
	}
	return topology.CopyData{}
}

// tidyOne resolves the note of a transfer that has ended. A leader of an earlier release may leave
// at.Number out.
func (k *Keeper) tidyOne(ctx context.Context, path string, n note, at topology.CopyData) error {
	k.settling.Lock()
	defer k.settling.Unlock()
	id := n.copy()
	s, _ := k.current() // the leader's answer took time
	here, held := at.Host == k.cfg.Host, k.markers.stored(id)
	switch {
	case moves(s, id) || !exists(path):
		return nil
	case strings.HasSuffix(path, sentSuffix):
		if at.Host != "" && !here && at.OlderHost != k.cfg.Host && !placed(s, id) && (at.Number == 0 || held.ID < at.Number) {
			k.log.Info("a copy has gone with its data: removing its old directory", "copy", id.String(), "to", at.Host)
			if err := k.setAside(ctx, id); err != nil {
				return err
			}
		}
		return os.Remove(path)
	case here && (at.Number == n.ID || at.Number == 0 && held.ID <= n.ID && !placed(s, id)): // the copy is not to run now
		return k.settle(ctx, id, topology.Data{ID: n.ID, Origin: topology.DataMoved})
	case at.Number != 0 && at.Number < n.ID: // the copy has kept its data
		return removeIncoming(filepath.Dir(path))
	case slices.ContainsFunc(s.Assignments, func(a topology.Assignment) bool { return copyOf(a) == id && a.Data.ID == n.ID }):
		return nil
	}
	return k.setTransferAside(n)
}

// notes lists the files of all notes.
func (k *Keeper) notes() []string {
	sent, _ := filepath.Glob(filepath.Join(k.cfg.Dir, "*"+sentSuffix))
	done, _ := filepath.Glob(filepath.Join(k.cfg.Dir, incomingDir, "*", doneFile))
	return append(sent, done...)
}

// sweep removes the remains of aborted transfers.
func (k *Keeper) sweep(s topology.HostAssignments) error {
	k.settling.Lock()
	defer k.settling.Unlock()
	dir := filepath.Join(k.cfg.Dir, incomingDir)
	list, err := os.ReadDir(dir)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	for _, e := range list {
		wanted := slices.ContainsFunc(s.Transfers, func(o topology.TransferOrder) bool { return k.incoming(o.ID) == filepath.Join(dir, e.Name()) })
		if !wanted && !exists(filepath.Join(dir, e.Name(), doneFile)) {
			err = errors.Join(err, removeIncoming(filepath.Join(dir, e.Name())))
		}
	}
	return err
}
