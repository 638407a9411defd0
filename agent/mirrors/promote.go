//go:build linux

package mirrors

import (
	"context"
	"errors"
	"fmt"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/workload"
	"github.com/ganglion-mesh/ganglion/workload/program"
	"github.com/ganglion-mesh/ganglion/workload/transfer"
)

// ErrUnfit means that a mirror cannot be brought up to date. A direct transfer of the copy's data may still work.
var ErrUnfit = errors.New("the mirror cannot be brought up to date")

// Whole returns the ID of a mirror on this host that holds a complete state of the copy, or 0 if there is none.
func (k *Keeper) Whole(id workload.CopyID) (mirror uint64) {
	for n, h := range k.allHolders() {
		if n.copy == id && h.report().Taken != 0 {
			return n.id
		}
	}
	return 0
}

// Distrust makes the next update of a mirror compare all its files with those on the source host.
func (k *Keeper) Distrust(id workload.CopyID, mirror uint64) {
	if h := k.allHolders()[mirrorKey{id, mirror}]; h != nil {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.compareAll = true
	}
}

// Refresh updates a mirror with data captured after this call began, and returns the mirror's new state.
func (k *Keeper) Refresh(ctx context.Context, id workload.CopyID, mirror uint64) (transfer.MirrorState, error) {
	h := k.allHolders()[mirrorKey{id, mirror}]
	if h == nil {
		return transfer.MirrorState{}, ErrUnfit
	}
	if err := h.runRound(ctx); isPersistentFailure(err) {
		return transfer.MirrorState{}, errors.Join(ErrUnfit, err)
	} else if err != nil {
		return transfer.MirrorState{}, err
	}
	_, st, release, err := h.lockMirrorFiles(ctx)
	if err != nil {
		return st, err
	}
	release()
	// Read the state again. While a backup runs, updates are not applied to the files, so the state obtained above may be
	// stale.
	if st, _ = h.state(); st.Emptied != "" {
		return st, ErrUnfit
	}
	return st, nil
}

var errBackupCancelled = errors.New("it has given way to the start of the copy from its mirror")

// Rest locks a mirror's directory against updates until release is called, and returns its path. The directory always has
// the mirror's newest data. If a running backup has delayed an update, the call cancels that backup and fails, and the
// caller should retry.
func (k *Keeper) Rest(ctx context.Context, id workload.CopyID, mirror uint64) (tree string, _ topology.Lineage, release func(), err error) {
	h := k.allHolders()[mirrorKey{id, mirror}]
	if h == nil {
		return "", "", nil, errHolderStopped
	}
	tree, st, release, err := h.lockMirrorFiles(ctx)
	if err != nil || st.Taken.UnixMilli() == h.report().Taken {
		return tree, topology.ParseLineage(st.Label), release, err
	}
	release()
	h.mu.Lock()
	defer h.mu.Unlock()
	h.endBackup(errBackupCancelled)
	return "", "", nil, errors.New("a backup still reads the mirror")
}

func (h *holder) lockMirrorFiles(ctx context.Context) (tree string, st transfer.MirrorState, release func(), err error) {
	m, done, err := h.acquireMirror()
	if err != nil {
		return "", st, nil, err
	}
	ctx, cancel := h.contextUntilStopped(ctx)
	defer cancel()
	tree, st, releaseTree, err := m.Rest(ctx)
	if err != nil {
		done()
		return "", st, nil, err
	}
	return tree, st, func() { releaseTree(); done() }, nil
}

// Take stops a mirror and moves its files to destDir, so that a copy can start on them. It is safe to call again after a
// crash: it moves nothing if the files are gone or the mirror is incomplete.
func (k *Keeper) Take(ctx context.Context, id workload.CopyID, mirror uint64, to string) error {
	n := mirrorKey{id, mirror}
	if h := k.allHolders()[n]; h != nil {
		h.close()
	}
	k.dirMu.Lock()
	defer k.dirMu.Unlock()
	if err := k.handOverAndDeleteMirror(ctx, n, func(tree string, _ transfer.MirrorState) error { return program.MoveDir(tree, to) }); err != nil {
		return fmt.Errorf("start %s from its mirror in %s: %w", id, k.mirrorDir(n), err)
	}
	return nil
}
