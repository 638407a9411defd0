package copies

import (
	"context"
	"errors"
	"fmt"
	"syscall"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// pendingAction is a restart or a signal that waits for a copy's runner.
type pendingAction struct {
	reason       string
	signal       syscall.Signal // the signal to send; 0: restart
	onlyIfExited bool           // restart only if the copy does not run
	precheck     func() error   // called just before the action; an error cancels the action
	done         chan error     // receives the action's result; capacity 1
}

var errCopyGone = errors.New("the copy is no longer kept on this host")

// Restart restarts a copy now, ignoring any back-off, and returns nil once it runs again. It never starts a copy that is
// meant to be stopped. With onlyIfExited, a running copy is left alone. The request may be queued for a while, so precheck
// is called at the last moment and can cancel it.
func (m *Manager) Restart(ctx context.Context, id workload.CopyID, reason string, onlyIfExited bool, precheck func() error) error {
	return m.submitAction(ctx, id, pendingAction{reason: reason, onlyIfExited: onlyIfExited, precheck: precheck})
}

// Signal sends a signal to a copy's main process. precheck is called just before, and can veto the signal.
func (m *Manager) Signal(ctx context.Context, id workload.CopyID, sig syscall.Signal, precheck func() error) error {
	return m.submitAction(ctx, id, pendingAction{signal: sig, precheck: precheck})
}

// submitAction hands an action to the copy's runner and waits for the result. The action may
// still run after ctx ends.
func (m *Manager) submitAction(ctx context.Context, id workload.CopyID, a pendingAction) error {
	a.done = make(chan error, 1)

	m.mu.Lock()
	r := m.runners[id]
	if r == nil {
		m.mu.Unlock()
		return fmt.Errorf("act on %s: %w", id, ErrUnknownCopy)
	}
	r.inbox.actions = append(r.inbox.actions, a)
	r.inbox.wake()
	m.mu.Unlock()

	select {
	case err := <-a.done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// runActions carries out the queued restarts and signals. A restart advances the supervisor's state machine. In that case it
// returns true, and the time at which the supervisor must run next.
func (r *runner) runActions(ctx context.Context) (wake time.Time, stepped bool) {
	for _, a := range r.inbox.takeActions() {
		err := a.precheck()
		switch {
		case err != nil:
		case a.signal != 0:
			err = r.signal(a.signal)
		case !a.onlyIfExited || r.handle == nil:
			wake, err = r.restart(ctx, a.reason)
			stepped = true
		}
		a.done <- err
	}
	return wake, stepped
}

func (r *runner) signal(sig syscall.Signal) error {
	if r.handle == nil {
		return errors.New("the copy does not run")
	}
	if r.runsBefore() {
		return errBeforeRuns
	}
	return r.handle.Signal(sig)
}

// restart asks the supervisor for a restart and checks that a new instance runs.
func (r *runner) restart(ctx context.Context, why string) (wake time.Time, err error) {
	before := r.sup.Status().Instance
	wake = r.step(ctx, workload.RestartAsked{Why: why})
	after := r.sup.Status()
	switch {
	case ctx.Err() != nil:
		return wake, ctx.Err()
	case after.Instance == nil:
		return wake, fmt.Errorf("the copy does not run: %s", after.Why)
	case before != nil && before.Pid == after.Instance.Pid && before.StartTime == after.Instance.StartTime:
		return wake, fmt.Errorf("the copy was not restarted: %s", after.Why)
	}
	return wake, nil
}

var errNoThrottle = errors.New("the driver of this host cannot throttle copies")

// CanThrottle returns an error if this host's driver cannot apply t.
func (m *Manager) CanThrottle(t workload.Throttle) error {
	if d, ok := m.cfg.Driver.(workload.Throttler); ok {
		return d.CanThrottle(t)
	}
	return errNoThrottle
}

// Throttle limits a copy's resources. The zero Throttle lifts the limits.
func (m *Manager) Throttle(ctx context.Context, id workload.CopyID, t workload.Throttle) error {
	if d, ok := m.cfg.Driver.(workload.Throttler); ok {
		return d.Throttle(ctx, id, t)
	}
	return errNoThrottle
}
