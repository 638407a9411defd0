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
	"github.com/ganglion-mesh/ganglion/agent/internal/host/clones"
	"github.com/ganglion-mesh/ganglion/agent/internal/leader"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/copies"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
)

// confirmTimeout is how long a starting host waits for a leader to confirm its stored assignments. After that, the host
// starts their copies without a confirmation.
const confirmTimeout = 5 * time.Second

// assignmentWatch fetches this host's assignments, and writes them to disk before they are applied. It never goes back to
// older assignments (S3 in docs/internals/promises.md).
type assignmentWatch struct {
	self              *mesh.Self
	pool              *gossip.Pool
	assignmentWatcher *mesh.AssignmentWatcher
	raft              *mesh.LocalRaftServer
	router            *mesh.Router
	cfg               *Config
	assignments       *assignmentStore
	leader            *leader.Leader
	copies            *copies.Manager
	warnings          *mesh.HostWarnings
	log               *slog.Logger

	apply     func(now, before state.HostAssignments) // carries out new assignments
	onConfirm func()                                  // called whenever the mesh has confirmed the current assignments
}

// run follows the assignments until ctx ends. The first read goes to the leader, because a
// voter that has just started may be as stale as this host.
func (w *assignmentWatch) run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	aloneCtx, stopAlone := context.WithCancel(ctx)
	defer stopAlone()
	wg.Go(func() { startCopiesAfterLeaderTimeout(aloneCtx, w.isNameInUse, w.copies.StartWithoutLeader) })
	var failed atomic.Bool
	wg.Go(func() { w.warnWhileAheadOfLeader(ctx, &failed) })

	next, admitted := w.readFromLeader, false
	var retry sleep.Backoff
	for ctx.Err() == nil {
		if w.assignments.Current().Gone != nil {
			<-ctx.Done() // the host was removed from the mesh, so it gets no further assignments
			return nil
		}

		assigned, err := next(ctx)
		if err == nil {
			err = w.accept(assigned)
		}
		if err == nil && !admitted {
			err = w.awaitGossipAdmission(ctx)
		}
		if err == nil {
			admitted = true
			stopAlone()
			w.copies.ConfirmAssignments()
			w.onConfirm()
			next = w.awaitNewer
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

// awaitGossipAdmission keeps a cloned machine from starting the same copies as the original. The leader cannot distinguish
// the two, but gossip rejects a second member with the same name. So this method waits for the gossip join, and returns an
// error if the name is rejected. On a timeout it returns nil.
func (w *assignmentWatch) awaitGossipAdmission(ctx context.Context) error {
	late := time.After(confirmTimeout)
	for {
		changed := w.pool.Changed()
		joined, err := w.pool.JoinState()
		switch {
		case clones.IsNameRefused(err):
			return err
		case joined || len(w.pool.PendingJoinAddrs()) == 0:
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

// isNameInUse reports whether others refuse this host because its name is in use: another
// machine may run the same copies.
func (w *assignmentWatch) isNameInUse() bool {
	_, err := w.pool.JoinState()
	return clones.IsNameRefused(err)
}

// startCopiesAfterLeaderTimeout lets a host start its copies when no leader is reachable. It calls startCopies after
// confirmTimeout. The caller cancels ctx if the leader answers first. While another machine uses this host's name, the
// timeout keeps restarting, so that the leader still gets the full time afterwards.
func startCopiesAfterLeaderTimeout(ctx context.Context, hasNameConflict func() bool, startCopies func()) {
	since := time.Now()
	for wait := confirmTimeout; sleep.For(ctx, wait); wait = time.Second {
		if hasNameConflict() {
			since = time.Now()
		} else if time.Since(since) >= confirmTimeout {
			startCopies()
			return
		}
	}
}

// readFromLeader reads the current assignments from the leader.
func (w *assignmentWatch) readFromLeader(ctx context.Context) (state.HostAssignments, error) {
	if w.leader.Leading() {
		return w.raft.LinearizableAssignments(ctx, w.self.Name)
	}
	return w.readFromVoters(ctx, url.Values{"confirm": {"true"}})
}

// awaitNewer waits for newer assignments, with a timeout. It asks the leader first, then another
// voter or this host's own log.
func (w *assignmentWatch) awaitNewer(ctx context.Context) (state.HostAssignments, error) {
	n := w.raft.Node()
	if n == nil || !w.leader.Leading() {
		assigned, err := w.readFromVoters(ctx, url.Values{})
		if err == nil || n == nil || !mesh.HasRecentLeaderContact(n.Status()) {
			return assigned, err
		}
	}
	assigned := w.assignments.Current()
	return w.assignmentWatcher.Await(ctx, n, mesh.AssignmentsRequest{
		Host: w.self.Name, HostID: w.self.ID(), After: mesh.AssignmentsVersion{Era: assigned.Era, Index: assigned.Index}, Wait: mesh.AssignmentsWait,
	})
}

// readFromVoters asks voters for the assignments, the likeliest leader first.
func (w *assignmentWatch) readFromVoters(ctx context.Context, q url.Values) (state.HostAssignments, error) {
	q.Set("host", w.self.Name)
	cur := w.assignments.Current()
	q.Set("era", strconv.FormatUint(cur.Era, 10))
	q.Set("index", strconv.FormatUint(cur.Index, 10))
	q.Set("term", strconv.FormatUint(cur.Term, 10))
	var answer *state.HostAssignments
	if err := w.router.Read(ctx, "/v1/slice", q, &answer); err != nil {
		return state.HostAssignments{}, err
	}
	if answer == nil { // nothing has changed
		return cur, nil
	}
	return answer.RevealNewerRules(), nil
}

// accept stores and applies the given assignments if they are newer than the current ones.
func (w *assignmentWatch) accept(assigned state.HostAssignments) error {
	w.assignments.mu.Lock()
	defer w.assignments.mu.Unlock()
	if assigned.MeshID != w.self.MeshID() || assigned.Host != w.self.Name {
		return api.Errorf(api.CodeInvalid, "accept assignments: they are for host %s of mesh %s", assigned.Host, assigned.MeshID)
	}
	if assigned.Gone != nil && assigned.Gone.ID != w.self.ID() {
		return api.Errorf(api.CodeInvalid, "accept assignments: they remove host id %s, this is %s", assigned.Gone.ID, w.self.ID())
	}

	cur := w.assignments.Current()
	if areAssignmentsOlder(assigned, cur) {
		return api.Errorf(api.CodeRejected, "accept assignments: (%d, %d, %d) is older than (%d, %d, %d)",
			assigned.Era, assigned.Term, assigned.Index, cur.Era, cur.Term, cur.Index)
	}
	// An agent of the last release has stored the same version without the rules that it does not know.
	same := assigned.Era == cur.Era && assigned.Index == cur.Index && assigned.CountRulesAndSenses() == cur.CountRulesAndSenses()
	if same && assigned.Term == cur.Term {
		return nil
	}

	dirs := w.assignments.stored().Kept
	if state.RecoveryCountInLogIndex(assigned.Index) > state.RecoveryCountInLogIndex(cur.Index) {
		// The Raft log has been through disaster recovery and may have lost apps. Those apps would look deleted, and their
		// data would be purged. Prevent that by forgetting the list of data directories.
		dirs = nil
	}
	if err := w.assignments.save(storedAssignments{HostAssignments: assigned, Kept: dirs, Retired: w.assignments.stored().retiredAfter(assigned)}); err != nil {
		return err
	}

	if accepted := w.cfg.seams().Accept; accepted != nil {
		accepted(assigned)
	}
	if !same {
		w.apply(assigned, cur)
	}
	return nil
}

// areAssignmentsOlder reports whether a is older than b, and so must not replace it. It first compares the era, a counter
// that rises when the mesh is restored from a backup. Within one era, a lower Raft index is older, since voters serve only
// committed state. A lower term also counts as older, because the voter that sent it is out of touch with the leader.
func areAssignmentsOlder(a, b state.HostAssignments) bool {
	if a.Era != b.Era {
		return a.Era < b.Era
	}
	return a.Term < b.Term || a.Index < b.Index
}
