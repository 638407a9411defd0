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

// ErrUnfit means that rounds cannot bring a mirror up to date, though a transfer may work.
var ErrUnfit = errors.New("the mirror cannot be brought up to date")

// Whole returns the number of the whole mirror of a copy on this host, or 0.
func (k *Keeper) Whole(id workload.CopyID) (mirror uint64) {
	for n, h := range k.all() {
		if n.copy == id && h.report().Taken != 0 {
			return n.id
		}
	}
	return 0
}

// Refresh brings a mirror to a state of its copy that is later than the call.
func (k *Keeper) Refresh(ctx context.Context, id workload.CopyID, mirror uint64) (transfer.MirrorState, error) {
	h := k.all()[name{id, mirror}]
	if h == nil {
		return transfer.MirrorState{}, ErrUnfit
	}
	if err := h.round(ctx); lasting(err) {
		return transfer.MirrorState{}, errors.Join(ErrUnfit, err)
	} else if err != nil {
		return transfer.MirrorState{}, err
	}
	_, st, release, err := h.rest(ctx)
	if err != nil {
		return st, err
	}
	release()
	if st, _ = h.state(); st.Emptied != "" { // a backup may hold the tree at an older state
		return st, ErrUnfit
	}
	return st, nil
}

var errYielded = errors.New("it has given way to the start of the copy from its mirror")

// Rest returns the tree of a mirror in its newest state, which stays unchanged until release is
// called. A backup that holds the tree at an older state is ended, and the call has to be repeated.
func (k *Keeper) Rest(ctx context.Context, id workload.CopyID, mirror uint64) (tree string, _ topology.Lineage, release func(), err error) {
	h := k.all()[name{id, mirror}]
	if h == nil {
		return "", "", nil, errEnded
	}
	tree, st, release, err := h.rest(ctx)
	if err != nil || st.Taken.UnixMilli() == h.report().Taken {
		return tree, topology.ParseLineage(st.Label), release, err
	}
	release()
	h.mu.Lock()
	defer h.mu.Unlock()
	h.endBackup(errYielded)
	return "", "", nil, errors.New("a backup still reads the mirror")
}

func (h *holder) rest(ctx context.Context) (tree string, st transfer.MirrorState, release func(), err error) {
	m, done, err := h.use()
	if err != nil {
		return "", st, nil, err
	}
	ctx, cancel := h.bound(ctx)
	defer cancel()
	tree, st, wake, err := m.Rest(ctx)
	if err != nil {
		done()
		return "", st, nil, err
	}
	return tree, st, func() { wake(); done() }, nil
}

// Take ends a mirror, and renames its tree to the unused path to. After a crash it can be called
// again: it does nothing if the tree has gone, or is not whole.
func (k *Keeper) Take(ctx context.Context, id workload.CopyID, mirror uint64, to string) error {
	n := name{id, mirror}
	if h := k.all()[n]; h != nil {
		h.end()
	}
	k.moving.Lock()
	defer k.moving.Unlock()
	if err := k.surrender(ctx, n, func(tree string, _ transfer.MirrorState) error { return program.MoveDir(tree, to) }); err != nil {
		return fmt.Errorf("start %s from its mirror in %s: %w", id, k.dir(n), err)
	}
	return nil
}
