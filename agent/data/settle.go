//go:build linux

package data

import (
	"context"
	"fmt"
	"os"
	"path/filepath"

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
	stepFail              // its data is not here
)

// next decides on the step. Held is the number of the data that the directory holds, 0 if
// that is not known; brought says that the transfer of that number is complete here.
func next(want topology.Data, held uint64, brought bool) step {
	switch {
	case want.ID == 0: // an app without volumes
		return stepNone
	case brought:
		return stepPlace
	case held == want.ID:
		return stepNone
	case want.Origin == topology.DataFound:
		return stepAdopt
	case want.Origin == topology.DataEmpty:
		return stepClear
	}
	return stepFail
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
	held, err := k.markers.read(a)
	if err != nil {
		return err
	}
	in := k.incoming(want.ID)
	todo := next(want, held.ID, k.has(id, want))
	switch todo {
	case stepFail:
		return &workload.StartError{ID: id, Err: fmt.Errorf(
			"its data, which was moved to this host, is not here (number %d in %s); if it is lost, have the copy begin without it: ganglion move %s OTHER_HOST --empty", want.ID, k.cfg.Dir, id)}
	case stepClear:
		if err := k.cfg.Dirs.ReplaceDir(ctx, id, ""); err != nil {
			return err
		}
	case stepPlace:
		tree := filepath.Join(in, transfer.Data)
		if err := k.takeMirror(ctx, want.ID, tree); err != nil {
			return err
		}
		if exists(tree) { // else it took its place before a crash
			if err := k.cfg.Dirs.ReplaceDir(ctx, id, tree); err != nil {
				return err
			}
			k.log.Info("data of a copy has taken its place", "copy", id.String(), "transfer", want.ID)
		}
	case stepNone, stepAdopt:
	}
	held, err = k.markers.update(a, held, true)
	if todo != stepNone { // otherwise the old marker is enough: a full disk must not prevent a restart
		if err != nil {
			return err
		}
		if err := removeIncoming(in); err != nil {
			return err
		}
	}
	notify.Send(k.wake)
	if err := k.markers.missing(id, held); err != nil {
		return &workload.StartError{ID: id, Err: err}
	}
	return nil
}

// has reports whether a transfer has brought the data for a copy.
func (k *Keeper) has(id workload.CopyID, want topology.Data) bool {
	s, _ := k.current()
	n := note{App: id.App, N: id.N, Era: s.Era, ID: want.ID}
	if topology.Recoveries(want.ID) < topology.Recoveries(s.Index) { // a recovery changes the era, and uses no number again
		n.Era = 0
	}
	return want.ID != 0 && k.brought(n)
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
