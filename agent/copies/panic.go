package copies

import (
	"context"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/packages"
	"github.com/ganglion-mesh/ganglion/internal/lib/panics"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

// supervise runs r. If r panics, its copy is left as it is and reported as failed, so that a rollout is rolled back (S14). A
// new runner takes over after a back-off, or when the order changes.
func (m *Manager) supervise(ctx context.Context, r *runner) {
	for wait := panics.FirstRetry; ; wait = panics.NextRetry(wait) {
		err := panics.Catch(func() { r.run(ctx) })
		if err == nil {
			return
		}
		m.log.Error("the supervisor of a copy has panicked; the others go on", "copy", r.id.String(), "error", err, "stack", panics.Stack(err))
		tried, starting := r.reportPanic(err)
		if starting { // wait: a singleton may have started, and a new runner could give its lease back
			sleep.For(ctx, panics.LastRetry)
		}
		if !r.awaitNewOrderOrRestart(ctx, tried, wait) {
			return
		}
		r = m.replaceRunner(r)
	}
}

// reportPanic reports the order that r was working on as failed, and returns that order, or nil if the copy was being
// removed. It also reports whether r was starting a singleton.
func (r *runner) reportPanic(err error) (tried *copyOrder, starting bool) {
	r.m.mu.Lock()
	defer r.m.mu.Unlock()
	if r.inbox.taken != nil {
		tried = r.inbox.taken.order
	} else if o, wanted := r.m.orders[r.id]; wanted {
		tried = new(r.m.effectiveOrder(o))
	}
	if r.handle == nil {
		r.view.st.Instance, r.view.st.Ready = nil, false
	}
	r.view.st.Why, r.view.st.WhyIsExit = err.Error(), false
	if tried != nil {
		r.view.pending, r.view.olderInForce = &waitingCopyOrder{order: *tried, since: time.Now(), state: packages.State{Failed: true, Why: err.Error()}}, r.handle != nil
	}
	r.m.notifyChanged()
	return tried, r.lease.token != 0 && r.handle == nil
}

// awaitNewOrderOrRestart waits up to limit for a restart request, or for an order that differs from the one already tried.
// It returns false if ctx ends first.
func (r *runner) awaitNewOrderOrRestart(ctx context.Context, tried *copyOrder, limit time.Duration) bool {
	over := time.After(limit)
	for {
		select {
		case <-ctx.Done():
			return false
		case <-over:
			return true
		case <-r.inbox.wakeup:
			r.inbox.failPendingActions()
			if in := r.inbox.take(); in != nil && (in.restart || !isSameOrder(in.order, tried)) {
				return true
			}
		}
	}
}

// isSameOrder reports whether two orders have the same generation and the same reason, if any, for being stopped. Two nil
// orders are the same.
func isSameOrder(a, b *copyOrder) bool {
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
	r.view, r.missedExit, r.secrets, r.releaser = old.view, old.missedExit, old.secrets, old.releaser
	r.net = old.net
	m.runners[r.id] = r
	m.triggerReconcile() // the new runner needs its order
	return r
}
