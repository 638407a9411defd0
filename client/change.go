package client

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

// Change is a committed change, which the hosts carry out whether or not anybody waits for it.
type Change[R any] struct {
	Response R // the leader's response to the request

	client *Client
	goal   waitCondition
}

// Result describes the state of the mesh after a change has succeeded.
type Result struct {
	Apps  []AppStatus         // status of the affected apps, including copies that could not be scheduled
	Run   *topology.RunStatus // after the restart of a job: its run
	Moved string              // after Move: the ID of the copy on its new host
}

// Outcome classifies how an unsuccessful change ended.
type Outcome string

// The outcomes of a ChangeError.
const (
	OutcomeRolledBack Outcome = "rolled_back" // the new version failed, and the earlier one runs again
	OutcomeHeld       Outcome = "held"        // the rollout failed and cannot go back; it needs a person
	OutcomeFailed     Outcome = "failed"      // a copy, a job or a transfer has failed for good
	OutcomeNoPlace    Outcome = "no_place"    // no host takes a copy; the other copies, if any, are as declared
	OutcomeStopped    Outcome = "stopped"     // the app is declared, but a user has stopped it
	OutcomeSuperseded Outcome = "superseded"  // somebody else has changed or deleted the object of the change
	OutcomeTimedOut   Outcome = "timed_out"   // the change is still under way
	OutcomeUnknown    Outcome = "unknown"     // the agent's answer was lost, a host has not confirmed a stop, or the context has ended
)

// ChangeError is the type of all errors that Change.Wait returns. A call that creates a Change also returns a ChangeError,
// with OutcomeUnknown, if it is unknown whether the change was committed.
type ChangeError struct {
	Outcome Outcome
	App     AppStatus // status of the app that caused the error, if any

	err error
}

func (e *ChangeError) Error() string {
	if e.err == nil { // a caller built this error without a cause, as in a test
		return string(e.Outcome)
	}
	return e.err.Error()
}

// Unwrap returns the cause.
func (e *ChangeError) Unwrap() error { return e.err }

// waitCondition describes the state that Change.Wait waits for.
type waitCondition struct {
	app        string // the app to watch; empty: all apps
	source     statusSource
	host       string            // the host that is being drained, if any
	resultApps map[string]string // its keys are the apps to put into the Result; nil: all watched apps
	// judge decides from the latest app status whether the goal is reached. It gets a nil list if the app does not exist.
	// It is nil if the change concerns no app.
	judge                 func(context.Context, []AppStatus) progressVerdict
	progressResetsTimeout bool      // progress restarts the timeout, even one that the caller gave
	limit                 waitLimit // applies if the caller gives no timeout

	hostBlocks bool     // wait first until the hosts have taken their host blocks
	pruned     []string // wait last until the copies of these removed apps have ended
}

// waitLimit is the timeout of a wait, with the rules that extend it.
type waitLimit struct {
	timeout          time.Duration
	resetsOnProgress bool // progress restarts the timeout
	// pauses reports whether the app is in a phase that has its own time limit, such as stop.grace. The timeout is paused
	// meanwhile. Nil: it is never paused.
	pauses func(AppStatus) bool
}

// rolloutCondition returns the goal that each app in versions runs at the version given there.
func rolloutCondition(versions map[string]string, timeout time.Duration) waitCondition {
	g := waitCondition{resultApps: versions, progressResetsTimeout: true, limit: waitLimit{timeout: timeout}}
	g.judge = func(_ context.Context, list []AppStatus) progressVerdict { return judgeRollout(versions, list) }
	for app := range versions {
		if len(versions) == 1 {
			g.app = app // watch only this app instead of listing all apps
		}
	}
	return g
}

// newChange turns the response and error of a write into a Change, or into the error for the caller.
func newChange[R any](c *Client, resp R, err error, g waitCondition) (*Change[R], error) {
	switch {
	case isCode(err, api.CodeUnknown):
		return nil, &ChangeError{Outcome: OutcomeUnknown, err: err}
	case err != nil:
		return nil, err
	}
	return &Change[R]{Response: resp, client: c, goal: g}, nil
}

// Wait blocks until the change has succeeded or can no longer succeed. It keeps waiting through agent restarts and leader
// elections. A copy that waits for a host that is off or drained is no failure, if another copy of its app is ready.
//
// timeout acts like the --timeout flag of the matching ganglion command, and 0 selects that command's default. The error is
// a *ChangeError.
func (ch *Change[R]) Wait(ctx context.Context, timeout time.Duration) (Result, error) {
	if ch.goal.hostBlocks {
		if err := ch.client.AwaitHostBlocks(ctx, timeout); err != nil {
			return Result{}, hostBlocksError(err)
		}
	}
	result, err := ch.client.awaitGoal(ctx, ch.goal, timeout)
	if err == nil && len(ch.goal.pruned) > 0 {
		_, err = ch.client.awaitGoal(ctx, removalCondition(ch.goal.pruned), timeout)
	}
	return result, err
}

// awaitGoal waits for a goal, with its own limit if timeout is 0.
func (c *Client) awaitGoal(ctx context.Context, goal waitCondition, timeout time.Duration) (Result, error) {
	if goal.judge == nil {
		return Result{}, nil
	}

	bound := goal.limit
	if timeout > 0 {
		bound = waitLimit{timeout: timeout}
	}
	bound.resetsOnProgress = bound.resetsOnProgress || goal.progressResetsTimeout
	return c.awaitCondition(ctx, goal, bound)
}

// awaitCondition watches the status until the goal is reached, the goal has become unreachable, or the timeout has passed.
func (c *Client) awaitCondition(ctx context.Context, g waitCondition, bound waitLimit) (Result, error) {
	waiting, cancel := context.WithCancel(ctx)
	defer cancel()
	timer := newCountdown(bound.timeout, cancel)
	defer timer.pause(true)
	defer c.showProgress("")

	w := &statusWatch{client: c, app: g.app, source: g.source}
	last, noted := progressVerdict{waitReason: "nothing is known yet"}, ""
	var since time.Time
	for {
		list, err := w.next(waiting)
		switch {
		case isCode(err, api.CodeNotFound):
			list = nil
		case ctx.Err() != nil:
			return Result{}, &ChangeError{Outcome: OutcomeUnknown, err: interruptedError{ctx.Err()}}
		// A failure was seen, but not yet for long enough to be final. Report it anyway, since it says more than a timeout.
		case waiting.Err() != nil && last.waitReason == "" && last.finalError() != nil:
			return Result{}, last.finalError()
		case waiting.Err() != nil && last.onTimeout != nil:
			return Result{}, last.onTimeout
		case waiting.Err() != nil:
			return Result{}, &ChangeError{Outcome: OutcomeTimedOut, err: fmt.Errorf("not done after %s: %s", bound.timeout, last.waitReason)}
		case err != nil:
			return Result{}, &ChangeError{Outcome: OutcomeUnknown, err: err}
		}

		before := last.progressFingerprint
		if last = g.judge(ctx, list).withMinReadyNote(g, list).debounceSuccess(&since); bound.resetsOnProgress && last.progressFingerprint != before {
			timer.reset(bound.timeout)
		}
		timer.pause(bound.pauses != nil && slices.ContainsFunc(list, bound.pauses))

		if !last.done && last.note != "" && last.note != noted {
			c.notifyf(NoticeNote, "%s", last.note)
			noted = last.note
		}
		if last.done || last.fail != nil {
			last.result.Apps = slices.DeleteFunc(list, func(st AppStatus) bool { return g.resultApps != nil && g.resultApps[st.App] == "" })
			return last.result, last.finalError()
		}

		c.cfg.Notify(Notice{Kind: NoticeProgress, Text: last.waitReason + last.details, Watching: last.watching})
		w.pollsOften = last.watching && g.app != "" // the status of all apps would cost too much
		// A fast stream of changes must not become a fast stream of reads.
		if w.cursor == "" || isCode(err, api.CodeNotFound) {
			sleep.For(waiting, retryPause)
		}
	}
}

// interruptedError is the error of a wait whose context has ended.
type interruptedError struct{ cause error }

func (interruptedError) Error() string {
	return "interrupted; the committed change goes on (ganglion status)"
}
func (e interruptedError) Unwrap() error { return e.cause }
