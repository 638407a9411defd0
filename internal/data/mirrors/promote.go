//go:build linux

package mirrors

import (
	"context"
	"errors"
	"fmt"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/data/transfer"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

// ErrUnfit means that a mirror cannot be brought up to date. A direct transfer of the copy's data may still work.
var ErrUnfit = errors.New("the mirror cannot be brought up to date")

// FindCompleteMirror returns the ID of a mirror on this host that holds a complete state of the copy, or 0 if there is none.
func (mgr *Manager) FindCompleteMirror(id workload.CopyID) (mirrorID uint64) {
	for n, h := range mgr.allLocalMirrors() {
		if n.copy == id && h.report().Taken != 0 {
			return n.id
		}
	}
	return 0
}

// ForceFullCompare makes the next round of a mirror compare all its files with those on the home.
func (mgr *Manager) ForceFullCompare(id workload.CopyID, mirrorID uint64) {
	if h := mgr.allLocalMirrors()[mirrorKey{id, mirrorID}]; h != nil {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.compareAll = true
	}
}

// UpdateMirrorNow updates a mirror with data captured after this call began, and returns the mirror's new state.
func (mgr *Manager) UpdateMirrorNow(ctx context.Context, id workload.CopyID, mirrorID uint64) (transfer.MirrorState, error) {
	h := mgr.allLocalMirrors()[mirrorKey{id, mirrorID}]
	if h == nil {
		return transfer.MirrorState{}, ErrUnfit
	}
	if err := h.updateOnce(ctx); isPersistentFailure(err) {
		return transfer.MirrorState{}, errors.Join(ErrUnfit, err)
	} else if err != nil {
		return transfer.MirrorState{}, err
	}
	_, st, release, err := h.lockMirrorFiles(ctx)
	if err != nil {
		return st, err
	}
	release()
	// Read the state again. While a backup runs, rounds are not applied to the files, so the state obtained above may be
	// stale.
	if st, _ = h.state(); st.Emptied != "" {
		return st, ErrUnfit
	}
	return st, nil
}

var errBackupCancelled = errors.New("it has given way to the start of the copy from its mirror")

// LockMirrorDir locks a mirror's directory against rounds until release is called, and returns its path. The directory always has
// the mirror's newest data. If a running backup has delayed a round, the call cancels that backup and fails, and the
// caller should retry.
func (mgr *Manager) LockMirrorDir(ctx context.Context, id workload.CopyID, mirrorID uint64) (tree string, _ topology.Lineage, release func(), err error) {
	h := mgr.allLocalMirrors()[mirrorKey{id, mirrorID}]
	if h == nil {
		return "", "", nil, errMirrorStopped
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

func (l *localMirror) lockMirrorFiles(ctx context.Context) (tree string, st transfer.MirrorState, release func(), err error) {
	m, done, err := l.acquireMirror()
	if err != nil {
		return "", st, nil, err
	}
	ctx, cancel := l.contextUntilStopped(ctx)
	defer cancel()
	tree, st, releaseTree, err := m.LockForReading(ctx)
	if err != nil {
		done()
		return "", st, nil, err
	}
	return tree, st, func() { releaseTree(); done() }, nil
}

// PromoteMirror stops a mirror and moves its files to destDir, so that a copy can start on them. It is safe to call again after a
// crash: it moves nothing if the files are gone or the mirror is incomplete.
func (mgr *Manager) PromoteMirror(ctx context.Context, id workload.CopyID, mirrorID uint64, destDir string) error {
	n := mirrorKey{id, mirrorID}
	if h := mgr.allLocalMirrors()[n]; h != nil {
		h.close()
	}
	mgr.dirMu.Lock()
	defer mgr.dirMu.Unlock()
	if err := mgr.handOverAndDeleteMirror(ctx, n, func(tree string, _ transfer.MirrorState) error { return program.MoveDir(tree, destDir) }); err != nil {
		return fmt.Errorf("start %s from its mirror in %s: %w", id, mgr.mirrorDir(n), err)
	}
	return nil
}
