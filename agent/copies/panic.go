package copies

import (
	"context"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/packages"
	"github.com/ganglion-mesh/ganglion/internal/panics"
	"github.com/ganglion-mesh/ganglion/internal/pause"
)

// supervise runs r. If r panics, its copy is left as it is and reported as failed, so that a rollout
// goes back (S14). A new runner takes over after a pause, or when the order changes.
func (m *Manager) supervise(ctx context.Context, r *runner) {
	for wait := panics.FirstRetry; ; wait = panics.NextRetry(wait) {
		err := panics.Catch(func() { r.run(ctx) })
		if err == nil {
			return
		}
		m.log.Error("the supervisor of a copy has panicked; the others go on", "copy", r.id.String(), "error", err, "stack", panics.Stack(err))
		tried, starting := r.showPanic(err)
		if starting { // a process may run under the lease, which a new runner could give back
			pause.For(ctx, panics.LastRetry)
		}
		if !r.awaitOtherOrder(ctx, tried, wait) {
			return
		}
		r = m.replace(r)
	}
}

// showPanic reports the order that r was working on as failed, and returns it; nil is a withdrawal.
// It also reports whether r was starting a singleton.
func (r *runner) showPanic(err error) (tried *order, starting bool) {
	r.m.mu.Lock()
	defer r.m.mu.Unlock()
	if r.inbox.taken != nil {
		tried = r.inbox.taken.order
	} else if o, wanted := r.m.orders[r.id]; wanted {
		tried = new(r.m.effective(o))
	}
	if r.handle == nil {
		r.view.st.Instance, r.view.st.Ready = nil, false
	}
	if r.view.st.Why = err.Error(); tried != nil {
		r.view.awaited, r.view.older = &awaited{order: *tried, since: time.Now(), state: packages.State{Failed: true, Why: err.Error()}}, r.handle != nil
	}
	r.m.announce()
	return tried, r.lease.token != 0 && r.handle == nil
}

// awaitOtherOrder waits for at most limit, and reports whether ctx has not ended.
func (r *runner) awaitOtherOrder(ctx context.Context, tried *order, limit time.Duration) bool {
	over := time.After(limit)
	for {
		select {
		case <-ctx.Done():
			return false
		case <-over:
			return true
		case <-r.inbox.bell:
			r.inbox.refuseActions()
			if in := r.inbox.take(); in != nil && (in.restart || !sameWork(in.order, tried)) {
				return true
			}
		}
	}
}

// sameWork reports whether two orders, or withdrawals, ask for the same.
func sameWork(a, b *order) bool {
	if a == nil || b == nil {
		return a == b
	}
	return a.target.Generation == b.target.Generation && a.target.Stopped == b.target.Stopped
}

// replace puts a new runner in the place of old. It adopts the copy, as after a restart of the agent.
func (m *Manager) replace(old *runner) *runner {
	defer old.inbox.refuseActions()
	m.mu.Lock()
	defer m.mu.Unlock()
	r := m.newRunner(old.id, old.handle, old.duplicates)
	r.view, r.end, r.secrets, r.release = old.view, old.end, old.secrets, old.release
	r.net = old.net
	m.runners[r.id] = r
	m.signal() // for its order
	return r
}
