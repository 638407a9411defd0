package copies

import (
	"context"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/panics"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/packages"
)

// supervise runs a copy's runner and recovers from its panics. After a panic, the copy's process is left alone but reported
// as failed, so that a rollout is rolled back. A new runner takes over after a back-off, or as soon as the copy's assignment
// changes.
func (m *Manager) supervise(ctx context.Context, r *runner) {
	for wait := panics.FirstRetry; ; wait = panics.NextRetry(wait) {
		err := panics.Catch(func() { r.run(ctx) })
		if err == nil {
			return
		}
		m.log.Error("the supervisor of a copy has panicked; the others go on", "copy", r.id.String(), "error", err, "stack", panics.Stack(err))
		tried, wasStartingSingleton := r.reportPanic(err)
		// The panic interrupted the start of a singleton, so a process may be running without our knowledge. A new runner
		// might release the lease, and another host would start a second copy. Wait before going on.
		if wasStartingSingleton {
			sleep.For(ctx, panics.LastRetry)
		}
		if !r.awaitNewAssignmentOrRestart(ctx, tried, wait) {
			return
		}
		r = m.replaceRunner(r)
	}
}

// reportPanic marks the copy as failed after its runner has panicked. It returns the assignment that was being applied, or
// nil if the copy was being removed. It also reports whether the panic interrupted the start of a singleton.
func (r *runner) reportPanic(err error) (failed *copyAssignment, wasStartingSingleton bool) {
	r.m.mu.Lock()
	defer r.m.mu.Unlock()
	if r.inbox.taken != nil {
		failed = r.inbox.taken.assignment
	} else if o, wanted := r.m.assignments[r.id]; wanted {
		failed = new(r.m.effectiveAssignment(o))
	}
	if r.handle == nil {
		r.published.st.Instance, r.published.st.Ready = nil, false
	}
	r.published.st.Why, r.published.st.WhyIsExit = err.Error(), false
	if failed != nil {
		r.published.pending, r.published.hasPreviousVersion = &pendingAssignment{
			assignment: *failed, since: time.Now(), state: packages.State{Failed: true, Why: err.Error()},
		}, r.handle != nil
	}
	r.m.notifyChanged()
	return failed, r.lease.token != 0 && r.handle == nil
}

// awaitNewAssignmentOrRestart waits until the copy's assignment changes, a restart is requested, or the timeout passes. It
// returns false if ctx ends first.
func (r *runner) awaitNewAssignmentOrRestart(ctx context.Context, previous *copyAssignment, timeout time.Duration) bool {
	over := time.After(timeout)
	for {
		select {
		case <-ctx.Done():
			return false
		case <-over:
			return true
		case <-r.inbox.wakeup:
			r.inbox.failPendingActions()
			if update := r.inbox.take(); update != nil && (update.restart || !isSameAssignment(update.assignment, previous)) {
				return true
			}
		}
	}
}

// isSameAssignment reports whether two assignments have the same generation and the same reason, if any, for being stopped. Two
// nil assignments are the same.
func isSameAssignment(a, b *copyAssignment) bool {
	if a == nil || b == nil {
		return a == b
	}
	return a.target.Generation == b.target.Generation && a.target.Stopped == b.target.Stopped
}

// replaceRunner puts a new runner in the place of old. It adopts the copy, as after a restart of the agent.
func (m *Manager) replaceRunner(old *runner) *runner {
	defer old.inbox.failPendingActions()
	m.mu.Lock()
	defer m.mu.Unlock()
	r := m.newRunner(old.id, old.handle, old.duplicates)
	r.published, r.missedExit, r.secrets, r.releaser = old.published, old.missedExit, old.secrets, old.releaser
	r.net = old.net
	m.runners[r.id] = r
	m.triggerReconcile() // makes the Manager send the copy's assignment to the new runner
	return r
}
