package copies

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/workload"
)

// orderMessage is the Manager's latest order for a runner. A nil order means that the copy should not be on this host.
type orderMessage struct {
	order   *copyOrder
	restart bool
}

// mailbox carries orders and actions from the Manager to one runner.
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

// handleInbox handles the Manager's latest order and then runs the pending actions. Without a new order the actions come
// first, so that no disk write delays them.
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

	// Handle the restart before the order. Otherwise a copy that the order starts would be restarted right away. Skip the
	// restart if the order has a new generation, which restarts the copy anyway.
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
