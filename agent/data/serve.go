//go:build linux

package data

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/workload"
	"github.com/ganglion-mesh/ganglion/workload/transfer"
)

// ErrNotOrdered means that this host's assignments have no such transfer to the caller.
var ErrNotOrdered = errors.New("no transfer of data to that host is under way here")

// Serve returns the handler of a transfer from this host to the named one. The current
// assignments must name both.
func (k *Keeper) Serve(ctx context.Context, host string, id uint64) (http.Handler, error) {
	s, _ := k.current()
	i := slices.IndexFunc(s.Transfers, func(o topology.TransferOrder) bool {
		return o.ID == id && o.To == host && o.Source.Snapshot == "" && cmp.Or(o.Source.Holder.Host, o.From) == k.cfg.Host
	})
	if i < 0 {
		return nil, ErrNotOrdered
	}
	copy := noteOf(s.Era, s.Transfers[i]).copy()
	if from := s.Transfers[i].Source.Holder; from.ID != 0 {
		return k.serveMirror(copy, from.ID), nil
	}
	j := slices.IndexFunc(s.Assignments, func(a topology.Assignment) bool { return workload.CopyID(a.Placement.Key()) == copy })
	switch o := s.Transfers[i]; {
	case j >= 0:
		return k.source(ctx, s.Assignments[j])
	case o.Data.ID != 0: // a member of a group, whose data moves even if it does not run
		return k.source(ctx, topology.Assignment{Placement: topology.Placement{App: o.App, N: o.N}, Spec: o.Spec, Data: o.Data, Checkpoint: o.Checkpoint})
	}
	return nil, ErrNotOrdered
}

// source returns a handler that serves the data of a local copy.
func (k *Keeper) source(ctx context.Context, a topology.Assignment) (http.Handler, error) {
	k.settling.Lock()
	defer k.settling.Unlock()
	id, want := copyOf(a), a.Data
	held, err := k.markers.read(a)
	if err != nil {
		return nil, err
	}
	dir := k.cfg.Dirs.CopyDir(id)
	switch next(want, held.ID, k.has(id, want)) {
	case stepNone:
		held, _ = k.markers.update(a, held, false) // data must be able to leave a full disk
		if err := k.markers.missing(id, held); err != nil {
			return nil, err
		}
		if !exists(dir) {
			return nil, fmt.Errorf("the directory %s of %s is missing", dir, id)
		}
	case stepPlace: // the copy was never started here
		if err := k.settle(ctx, id, want); err != nil {
			return nil, err
		}
	case stepClear: // likewise, so its directory holds older data
		return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			http.Error(w, "the copy has no data yet", http.StatusGone)
		}), nil
	case stepFail:
		return nil, fmt.Errorf("the data of %s, which was moved to this host, is not here", id)
	case stepAdopt: // it runs since before its app had volumes, or has never run
	}
	return transfer.Source{Dir: dir}, nil
}
