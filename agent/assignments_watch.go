package agent

import (
	"context"
	"log/slog"
	"net/url"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/copies"
	"github.com/ganglion-mesh/ganglion/agent/leader"
	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/pause"
)

// askFirst is how long a starting host waits for a leader to confirm its stored assignments
// before it starts their copies alone.
const askFirst = 5 * time.Second

// assignmentWatch fetches this host's assignments. It writes them to disk before they are
// carried out, and accepts no older assignments (S3).
type assignmentWatch struct {
	self        *mesh.Self
	pool        *gossip.Pool
	waits       *mesh.AssignmentWaits
	raft        *mesh.RaftSlot
	router      *mesh.Router
	cfg         *Config
	assignments *assignmentStore
	leader      *leader.Leader
	copies      *copies.Manager
	notes       *mesh.Notes
	log         *slog.Logger

	apply     func(now, before topology.HostAssignments) // carries out new assignments
	onConfirm func()                                     // called whenever the mesh has confirmed the current ones
}

// run follows the assignments until ctx ends. The first read goes to the leader, because a
// voter that has just started may be as stale as this host.
func (w *assignmentWatch) run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	aloneCtx, stopAlone := context.WithCancel(ctx)
	defer stopAlone()
	wg.Go(func() { goOnAlone(aloneCtx, w.refused, w.copies.Alone) })
	var failed atomic.Bool
	wg.Go(func() { w.noteIfAhead(ctx, &failed) })
	next, admitted := w.confirmed, false
	var retry pause.Backoff
	for ctx.Err() == nil {
		if w.assignments.Current().Gone != nil {
			<-ctx.Done() // no further assignments follow
			return nil
		}
		sl, err := next(ctx)
		if err == nil {
			err = w.accept(sl)
		}
		if err == nil && !admitted {
			err = w.admitted(ctx)
		}
		if err == nil {
			admitted = true
			stopAlone()
			w.copies.Confirm()
			w.onConfirm()
			next = w.next
			retry.Reset()
			continue
		}
		if ctx.Err() == nil {
			w.log.Debug("watch assignments", "error", err)
		}
		failed.Store(true)
		w.router.Contact.AwaitRetry(ctx, retry.Next())
	}
	return nil
}

// admitted waits until this host has joined gossip, and fails if the other hosts refuse its
// name. The leader cannot distinguish a cloned machine from the original, and both would start
// the same copies. If gossip does not answer in time, the leader's answer is enough.
func (w *assignmentWatch) admitted(ctx context.Context) error {
	late := time.After(askFirst)
	for {
		changed := w.pool.Changed()
		joined, err := w.pool.JoinState()
		switch {
		case refusedName(err):
			return err
		case joined || len(w.pool.Unmet()) == 0:
			return nil
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-late:
			return nil
		case <-changed:
		}
	}
}

// refused reports whether others refuse this host because its name is in use: another
// machine may run the same copies.
func (w *assignmentWatch) refused() bool {
	_, err := w.pool.JoinState()
	return refusedName(err)
}

// goOnAlone calls alone unless the stored assignments are confirmed within askFirst, which ends
// ctx. The time restarts while the host is refused, so that the leader has the full time to
// answer afterwards.
func goOnAlone(ctx context.Context, refused func() bool, alone func()) {
	since := time.Now()
	for wait := askFirst; pause.For(ctx, wait); wait = time.Second {
		if refused() {
			since = time.Now()
		} else if time.Since(since) >= askFirst {
			alone()
			return
		}
	}
}

// confirmed reads the current assignments from the leader.
func (w *assignmentWatch) confirmed(ctx context.Context) (topology.HostAssignments, error) {
	if w.leader.Leading() {
		return w.raft.SettledAssignments(ctx, w.self.Name)
	}
	return w.read(ctx, url.Values{"confirm": {"true"}})
}

// next waits for newer assignments, with a timeout. It asks the leader first, then another
// voter or this host's own log.
func (w *assignmentWatch) next(ctx context.Context) (topology.HostAssignments, error) {
	n := w.raft.Node()
	if n == nil || !w.leader.Leading() {
		sl, err := w.read(ctx, url.Values{})
		if err == nil || n == nil || !mesh.FreshVoter(n.Status()) {
			return sl, err
		}
	}
	sl := w.assignments.Current()
	return w.waits.Await(ctx, n, mesh.AssignmentsRead{
		Host: w.self.Name, HostID: w.self.ID(), After: mesh.Mark{Era: sl.Era, Index: sl.Index}, Wait: mesh.AssignmentsWait,
	})
}

// read asks voters for the assignments, the likeliest leader first.
func (w *assignmentWatch) read(ctx context.Context, q url.Values) (topology.HostAssignments, error) {
	q.Set("host", w.self.Name)
	cur := w.assignments.Current()
	q.Set("era", strconv.FormatUint(cur.Era, 10))
	q.Set("index", strconv.FormatUint(cur.Index, 10))
	q.Set("term", strconv.FormatUint(cur.Term, 10))
	var answer *topology.HostAssignments
	if err := w.router.Read(ctx, "/v1/slice", q, &answer); err != nil {
		return topology.HostAssignments{}, err
	}
	if answer == nil { // nothing has changed
		return cur, nil
	}
	return *answer, nil
}

// accept stores and applies sl if it is newer than the current assignments.
func (w *assignmentWatch) accept(sl topology.HostAssignments) error {
	w.assignments.mu.Lock()
	defer w.assignments.mu.Unlock()
	if sl.MeshID != w.self.MeshID() || sl.Host != w.self.Name {
		return api.Errorf(api.CodeInvalid, "accept assignments: they are for host %s of mesh %s", sl.Host, sl.MeshID)
	}
	if sl.Gone != nil && sl.Gone.ID != w.self.ID() {
		return api.Errorf(api.CodeInvalid, "accept assignments: they remove host id %s, this is %s", sl.Gone.ID, w.self.ID())
	}
	cur := w.assignments.Current()
	if older(sl, cur) {
		return api.Errorf(api.CodeRejected, "accept assignments: (%d, %d, %d) is older than (%d, %d, %d)", sl.Era, sl.Term, sl.Index, cur.Era, cur.Term, cur.Index)
	}
	same := sl.Era == cur.Era && sl.Index == cur.Index
	if same && sl.Term == cur.Term {
		return nil
	}
	dirs := w.assignments.stored().Kept
	if topology.Recoveries(sl.Index) > topology.Recoveries(cur.Index) {
		dirs = nil // the recovered log may lack their apps, which then look deleted
	}
	if err := w.assignments.save(storedAssignments{HostAssignments: sl, Kept: dirs}); err != nil {
		return err
	}
	if accepted := w.cfg.Seams.Accept; accepted != nil {
		accepted(sl)
	}
	if !same {
		w.apply(sl, cur)
	}
	return nil
}

// older reports whether a must not follow b. Only committed state is served, so within an era a
// later state has a higher index; a lower term is a voter that has missed an election and may
// miss more.
func older(a, b topology.HostAssignments) bool {
	if a.Era != b.Era {
		return a.Era < b.Era
	}
	return a.Term < b.Term || a.Index < b.Index
}
