//go:build linux

package data

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/durable"
	"github.com/ganglion-mesh/ganglion/internal/notify"
	"github.com/ganglion-mesh/ganglion/workload"
	"github.com/ganglion-mesh/ganglion/workload/transfer"
)

// step is the work needed before a copy can start on its data.
type step int

const (
	stepNone  step = iota // its directory holds that data
	stepAdopt             // the content of its directory becomes that data
	stepPlace             // the transferred data replaces its directory
	stepClear             // it begins with an empty directory
	stepLose              // its data is not here
)

// next decides on the step. Held is the number of the data that the directory holds, 0 if
// that is not known; brought says that the transfer of the wanted number is complete here.
func next(a topology.Assignment, held uint64, brought bool) step {
	switch want := a.Data; {
	case want.ID == 0: // an app without volumes
		return stepNone
	case brought:
		return stepPlace
	case held == want.ID:
		return stepNone
	case a.Checkpoint.Serial > 0: // this host has had the data
	case want.Origin == topology.DataFound:
		return stepAdopt
	case want.Origin == topology.DataEmpty:
		return stepClear
	}
	return stepLose
}

// Settle puts the wanted data into the directory of a stopped copy. If the data is not here, it
// fails and the copy must not start.
func (k *Keeper) Settle(ctx context.Context, id workload.CopyID, want topology.Data) error {
	k.settling.Lock()
	defer k.settling.Unlock()
	return k.settle(ctx, id, want)
}

func (k *Keeper) settle(ctx context.Context, id workload.CopyID, want topology.Data) error {
	if want.ID == 0 {
		return nil
	}
	s, _ := k.current()
	a := assignmentOf(s, id, want)
	if err := k.claim(ctx, id, a.Created); err != nil {
		return err
	}
	held, err := k.markers.read(a)
	if err != nil {
		return err
	}
	todo := next(a, held.ID, k.has(id, want))
	if todo != stepNone && slices.ContainsFunc(s.Assignments, func(b topology.Assignment) bool { return copyOf(b) == id && b.Data != want }) {
		return errors.New("its data is being replaced")
	}
	if todo == stepPlace {
		if held, err = k.place(ctx, id, want); errors.Is(err, errNotBrought) {
			todo = stepLose
		} else if err != nil {
			return err
		}
	}
	if todo == stepLose && len(a.Spec.Volumes) == 0 { // no marker could say what is missing
		return &workload.StartError{ID: id, Err: fmt.Errorf("its data is not on this host%s", k.remedies(id))}
	}
	if todo == stepLose && a.Checkpoint.Serial == 0 {
		a.Checkpoint.Filled = cmp.Or(a.Checkpoint.Filled, topology.DirSet(strings.Join(a.Spec.VolumeDirs(), " ")))
	}
	if todo == stepClear || todo == stepLose {
		if err := k.setAside(ctx, id); err != nil {
			return err
		}
	}
	held, err = k.markers.update(a, held, true)
	if todo != stepNone { // otherwise the old marker is enough: a full disk must not prevent a restart
		if err != nil {
			return err
		}
		if err := removeIncoming(k.incoming(want.ID)); err != nil {
			return err
		}
	}
	notify.Send(k.wake)
	if err := k.missing(id, held); err != nil {
		return &workload.StartError{ID: id, Err: err}
	}
	return nil
}

// missing returns an error if a volume of the copy is gone.
func (k *Keeper) missing(id workload.CopyID, m marker) error {
	dir := m.Checkpoint.Missing.First()
	if dir == "" {
		return nil
	}
	r := k.remedies(id)
	r.Volume = filepath.Base(dir)
	return fmt.Errorf("its data is missing: %s is gone%s", filepath.Join(k.cfg.Dirs.CopyDir(id), dir), r)
}

// remedies returns those that this host knows of. The leader's status has all.
func (k *Keeper) remedies(id workload.CopyID) topology.Remedies {
	r := topology.Remedies{Copy: topology.CopyKey(id), Host: k.cfg.Host, Empty: true}
	s, _ := k.current()
	for _, o := range s.Mirrors {
		if o.Copy == r.Copy {
			r.Mirror, r.Backup = true, r.Backup || o.Backup.To != ""
		}
	}
	r.Backup = r.Backup || savedHere(s, id)
	return r
}

// has reports whether a transfer has brought the data for a copy.
func (k *Keeper) has(id workload.CopyID, want topology.Data) bool {
	_, ok := k.brought(id, want.ID)
	return ok
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// removeIncoming removes the directory of a transfer. The done file goes first, or a crash
// could leave partial data marked as complete.
func removeIncoming(dir string) error {
	if err := os.Remove(filepath.Join(dir, doneFile)); err == nil {
		if err := durable.SyncDir(dir); err != nil {
			return err
		}
	}
	return transfer.Remove(dir)
}

// settleAll puts data in place as soon as it arrives, even for copies that are not to start:
// later assignments may not name them.
func (k *Keeper) settleAll(ctx context.Context, s topology.HostAssignments) {
	for _, a := range s.Assignments {
		id := workload.CopyID{App: a.Placement.App, N: a.Placement.N}
		if !k.has(id, a.Data) {
			continue
		}
		if err := k.Settle(ctx, id, a.Data); err != nil { // its start tries again, and says why it cannot
			k.log.Warn("put data of a copy in its place", "copy", id.String(), "error", err)
		}
	}
}
