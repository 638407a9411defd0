package copies

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/workload"
)

// orderMessage gives a runner the latest desired state of its copy. A nil assignment means that the copy should be removed
// from this host.
type orderMessage struct {
	order   *copyOrder
	restart bool
}

// mailbox carries two kinds of input from the Manager to one runner: the copy's latest desired state, and a queue of
// one-time requests such as restarts and signals.
type mailbox struct {
	wakeup chan struct{} // wakes the runner; capacity 1

	mu      *sync.Mutex   // the Manager's mutex; guards the fields below
	unread  *orderMessage // the message that the runner has not taken yet; nil if none
	taken   *orderMessage // the last message that the runner took; nil if none
	actions []pendingAction
}

// post replaces any unread message, but keeps a requested restart. It is called with mu held and never blocks.
func (b *mailbox) post(in orderMessage) {
	if b.unread != nil {
		in.restart = in.restart || b.unread.restart
	}
	b.unread = &in
	b.wake()
}

// wake makes the runner take a step. It never blocks.
func (b *mailbox) wake() {
	select {
	case b.wakeup <- struct{}{}:
	default:
	}
}

// take removes and returns the unread message, or nil.
func (b *mailbox) take() *orderMessage {
	b.mu.Lock()
	defer b.mu.Unlock()
	in := b.unread
	b.unread, b.taken = nil, cmp.Or(in, b.taken)
	return in
}

func (b *mailbox) takeActions() []pendingAction {
	b.mu.Lock()
	defer b.mu.Unlock()
	out := b.actions
	b.actions = nil
	return out
}

// failPendingActions fails the actions that are still pending when the runner ends.
func (b *mailbox) failPendingActions() {
	for _, a := range b.takeActions() {
		a.done <- errCopyGone
	}
}

// handleInbox applies a new assignment, if there is one, and then runs the queued restarts and signals. It skips or
// postpones the supervisor's routine step, whose disk writes would delay them.
func (r *runner) handleInbox(ctx context.Context) (wake time.Time) {
	in := r.inbox.take()
	if in != nil {
		wake = r.handleOrderMessage(ctx, in)
	}
	if at, stepped := r.runActions(ctx); stepped {
		return at
	}
	if in == nil {
		return r.step(ctx, workload.Tick{})
	}
	return wake
}

func (r *runner) handleOrderMessage(ctx context.Context, in *orderMessage) time.Time {
	if in.order == nil {
		r.pending, r.servicesChanged, r.secretsChanged, r.dependencies = nil, nil, nil, dependencyWait{}
		return r.step(ctx, workload.Want{})
	}

	// Restart first and apply the assignment second. Otherwise a copy that the assignment starts would be restarted right
	// away. A new generation restarts the copy anyway, so it needs no separate restart.
	restart := in.restart && in.order.target.Generation == r.order.target.Generation
	wasStopped := r.order.target.Stopped != ""
	if restart {
		r.step(ctx, workload.RestartAsked{})
	}
	wake := r.acceptOrDeferOrder(ctx, *in.order)

	// Ask again if the copy was stopped: it ignored the first restart request, and is now waiting out its back-off.
	if restart && wasStopped && r.sup.Status().Instance == nil {
		return r.step(ctx, workload.RestartAsked{})
	}
	return wake
}
