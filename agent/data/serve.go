//go:build linux

package data

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/mirrors"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/notify"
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
	switch from := s.Transfers[i].Source; {
	case from.Kept != "":
		e, err := k.findKept(ctx, from.Kept)
		return serveTree(e.Path, k.lineageOf(e)), err
	case from.Holder.ID != 0:
		return k.serveMirror(copy, from.Holder.ID), nil
	}
	j := slices.IndexFunc(s.Assignments, func(a topology.Assignment) bool { return workload.CopyID(a.Placement.Key()) == copy })
	switch o := s.Transfers[i]; {
	case j >= 0:
		return k.source(ctx, s.Assignments[j])
	case o.Data.ID != 0: // its data moves even if it does not run
		return k.source(ctx, topology.Assignment{Placement: topology.Placement{App: o.App, N: o.N}, Spec: o.Spec, Created: o.Created, Data: o.Data, Checkpoint: o.Checkpoint})
	}
	return nil, ErrNotOrdered
}

// source returns a handler that serves the data of a local copy.
func (k *Keeper) source(ctx context.Context, a topology.Assignment) (http.Handler, error) {
	k.settling.Lock()
	defer k.settling.Unlock()
	id, want := copyOf(a), a.Data
	if err := k.claim(ctx, id, a.Created); err != nil {
		return nil, err
	}
	held, err := k.markers.read(a)
	if err != nil {
		return nil, err
	}
	dir := k.cfg.Dirs.CopyDir(id)
	switch next(a, held.ID, k.has(id, want)) {
	case stepNone:
		held, _ = k.markers.update(a, held, false) // data must be able to leave a full disk
		if err := k.missing(id, held); err != nil {
			return nil, err
		}
		if !exists(dir) && (held.Checkpoint.Filled != "" || len(a.Spec.Volumes) == 0) {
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
	case stepLose:
		return nil, fmt.Errorf("the data of %s, which was moved to this host, is not here", id)
	case stepAdopt: // it runs since before its app had volumes, or has never run
	}
	if held = k.markers.stored(id); held.ID != want.ID {
		return serveTree(dir, ""), nil
	}
	if own, err := k.ownTimeline(id, held); err == nil { // a move takes all of it
		held.Lineage = own.Lineage.Whole()
	}
	return serveTree(dir, held.Lineage), nil
}

func serveTree(dir string, l topology.Lineage) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set(transfer.HeaderLabel, string(l))
		transfer.Source{Dir: dir}.ServeHTTP(w, r)
	})
}

// serveMirror returns a handler that serves the mirror from which a copy is to start on another host.
func (k *Keeper) serveMirror(id workload.CopyID, mirror uint64) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		tree, lineage, release, err := k.Mirrors.Rest(r.Context(), id, mirror)
		if err != nil {
			http.Error(w, err.Error(), http.StatusConflict)
			return
		}
		defer release()
		serveTree(tree, lineage).ServeHTTP(w, r)
	})
}

// ownTimeline puts a marker on a timeline that this process has begun.
func (k *Keeper) ownTimeline(id workload.CopyID, m marker) (marker, error) {
	if k.markers.issued[id] == m.Lineage {
		return m, nil
	}
	notify.Send(k.wake)
	return k.markers.advance(id, m)
}

// Source implements mirrors.Owner.
func (k *Keeper) Source(id workload.CopyID, want topology.Data, mirror topology.Lineage) (mirrors.Source, error) {
	k.settling.Lock()
	defer k.settling.Unlock()
	s, _ := k.current()
	a := assignmentOf(s, id, want)
	held, err := k.markers.read(a)
	if err != nil {
		return mirrors.Source{}, err
	}
	if held.ID != want.ID || k.has(id, want) {
		return mirrors.Source{}, transfer.ErrNoSource
	}
	if len(a.Spec.Volumes) > 0 {
		held, _ = k.markers.update(a, held, false) // ownTimeline saves a new lineage
	}
	if err := k.missing(id, held); err != nil {
		return mirrors.Source{}, err
	}
	if mirror.Compare(held.Lineage) == topology.RelationNewer {
		held.Checkpoint.Loss = newLoss("the files of " + k.cfg.Host + " were older than their mirror, as after a restore from a backup")
		delete(k.markers.issued, id)
	}
	held.Lineage = cmp.Or(held.Lineage, a.Lineage.Anew(newTimeline())) // an earlier release has left a copy that is not placed
	held, err = k.ownTimeline(id, held)
	return mirrors.Source{Dir: k.cfg.Dirs.CopyDir(id), Lineage: held.Lineage, Serial: held.Checkpoint.Serial, Bytes: k.cfg.Usage(id).Bytes}, err
}

// Advance implements mirrors.Owner.
func (k *Keeper) Advance(id workload.CopyID, want topology.Data) (topology.Lineage, error) {
	k.settling.Lock()
	defer k.settling.Unlock()
	held := k.markers.stored(id)
	if held.ID != want.ID || held.Lineage != k.markers.issued[id] {
		return "", errors.New("the data was replaced during the round")
	}
	held, err := k.markers.advance(id, held)
	return held.Lineage, err
}
