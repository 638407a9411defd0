package copies

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// assignmentUpdate gives a runner the latest desired state of its copy. A nil assignment means that the copy should be removed
// from this host.
type assignmentUpdate struct {
	assignment *copyAssignment
	restart    bool
}

// mailbox carries two kinds of input from the Manager to one runner: the copy's latest desired state, and a queue of
// one-time requests such as restarts and signals.
type mailbox struct {
	wakeup chan struct{} // wakes the runner; capacity 1

	mu      *sync.Mutex       // the Manager's mutex; guards the fields below
	unread  *assignmentUpdate // the message that the runner has not taken yet; nil if none
	taken   *assignmentUpdate // the last message that the runner took; nil if none
	actions []pendingAction
}

// post replaces any unread message, but keeps a requested restart. It is called with mu held and never blocks.
func (m *mailbox) post(update assignmentUpdate) {
	if m.unread != nil {
		update.restart = update.restart || m.unread.restart
	}
	m.unread = &update
	m.wake()
}

// wake makes the runner take a step. It never blocks.
func (m *mailbox) wake() {
	select {
	case m.wakeup <- struct{}{}:
	default:
	}
}

// take removes and returns the unread message, or nil.
func (m *mailbox) take() *assignmentUpdate {
	m.mu.Lock()
	defer m.mu.Unlock()
	update := m.unread
	m.unread, m.taken = nil, cmp.Or(update, m.taken)
	return update
}

func (m *mailbox) takeActions() []pendingAction {
	m.mu.Lock()
	defer m.mu.Unlock()
	out := m.actions
	m.actions = nil
	return out
}

// failPendingActions fails the actions that are still pending when the runner ends.
func (m *mailbox) failPendingActions() {
	for _, a := range m.takeActions() {
		a.done <- errCopyGone
	}
}

// handleInbox applies a new assignment, if there is one, and then runs the queued restarts and signals. It skips or
// postpones the supervisor's routine step, whose disk writes would delay them.
func (r *runner) handleInbox(ctx context.Context) (wake time.Time) {
	update := r.inbox.take()
	if update != nil {
		wake = r.handleAssignmentUpdate(ctx, update)
	}
	if at, stepped := r.runActions(ctx); stepped {
		return at
	}
	if update == nil {
		return r.step(ctx, workload.Tick{})
	}
	return wake
}

func (r *runner) handleAssignmentUpdate(ctx context.Context, update *assignmentUpdate) time.Time {
	if update.assignment == nil {
		r.pending, r.servicesChanged, r.secretsChanged, r.dependencies = nil, nil, nil, dependencyWait{}
		return r.step(ctx, workload.DesiredStateChanged{})
	}

	// Restart first and apply the assignment second. Otherwise a copy that the assignment starts would be restarted right
	// away. A new generation restarts the copy anyway, so it needs no separate restart.
	restart := update.restart && update.assignment.target.Generation == r.assignment.target.Generation
	wasStopped := r.assignment.target.Stopped != ""
	if restart {
		r.step(ctx, workload.RestartAsked{})
	}
	wake := r.applyOrDeferAssignment(ctx, *update.assignment)

	// Ask again if the copy was stopped: it ignored the first restart request, and is now waiting out its back-off.
	if restart && wasStopped && r.sup.Status().Instance == nil {
		return r.step(ctx, workload.RestartAsked{})
	}
	return wake
}
