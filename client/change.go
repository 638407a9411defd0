package client

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/pause"
)

// Change is a committed change, which the hosts carry out whether or not anybody waits for it.
type Change[R any] struct {
	Response R // of the leader

	client *Client
	goal   goal
}

// Result is the state in which a change has succeeded.
type Result struct {
	Apps  []AppStatus         // the apps that the change concerns; their unplaced copies have NoPlace
	Run   *topology.RunStatus // after the restart of a job: its run
	Moved string              // after Move: the ID of the copy on its new host
	Lost  []CopyStatus        // after Delete: copies on lost hosts, which end when those return
}

// Outcome is how a change has ended that did not succeed.
type Outcome string

// The outcomes of a ChangeError.
const (
	OutcomeRolledBack Outcome = "rolled_back" // the new version failed, and the earlier one runs again
	OutcomeHeld       Outcome = "held"        // the rollout failed and cannot go back; it needs a person
	OutcomeFailed     Outcome = "failed"      // a copy, a job or a transfer has failed for good
	OutcomeNoPlace    Outcome = "no_place"    // no host takes a copy; the other copies are as declared
	OutcomeStopped    Outcome = "stopped"     // the app is declared, but a user has stopped it
	OutcomeSuperseded Outcome = "superseded"  // somebody else has changed or deleted its object
	OutcomeTimedOut   Outcome = "timed_out"   // the change is still under way
	OutcomeUnknown    Outcome = "unknown"     // the agent's answer was lost, or the context has ended
)

// ChangeError is every error of Wait. A call that returns a Change also returns one, with
// OutcomeUnknown, if the change may or may not have been committed.
type ChangeError struct {
	Outcome Outcome
	App     AppStatus // the app that has decided the outcome, if there is one

	err error
}

func (e *ChangeError) Error() string {
	if e.err == nil { // made by a caller, as in a test
		return string(e.Outcome)
	}
	return e.err.Error()
}

// Unwrap returns the cause.
func (e *ChangeError) Unwrap() error { return e.err }

// goal is the state for which Wait waits.
type goal struct {
	app    string                                     // whose status is followed; empty: all
	host   string                                     // that is being emptied
	only   map[string]string                          // the apps of the result, as keys; nil: all that are followed
	judge  func(context.Context, []AppStatus) verdict // gets nil if there is no such app
	renews bool                                       // progress restarts any timeout
	limit  limit                                      // applies if the caller gives no timeout
}

// limit bounds a wait.
type limit struct {
	timeout time.Duration
	renews  bool // progress restarts the timeout
	// pauses reports whether the wait is for something that ends by a rule of its app, such as
	// stop.grace. The timeout stands still meanwhile. Nil: never.
	pauses func(AppStatus) bool
}

// rollout is the goal that each app runs at its version in versions.
func rollout(versions map[string]string, timeout time.Duration) goal {
	g := goal{only: versions, renews: true, limit: limit{timeout: timeout}}
	g.judge = func(_ context.Context, list []AppStatus) verdict { return applied(versions, list) }
	for app := range versions {
		if len(versions) == 1 {
			g.app = app // one app needs no list of all
		}
	}
	return g
}

// newChange returns the results of a call whose write has ended with resp and err.
func newChange[R any](c *Client, resp R, err error, g goal) (*Change[R], error) {
	switch {
	case isCode(err, api.CodeUnknown):
		return nil, &ChangeError{Outcome: OutcomeUnknown, err: err}
	case err != nil:
		return nil, err
	}
	return &Change[R]{Response: resp, client: c, goal: g}, nil
}

// Wait follows the change until it has succeeded or cannot succeed, over restarts of the agent and
// changes of the leader. Copies that wait for a host that is off or drained do not fail it.
//
// A timeout of 0 is the default of the matching ganglion command, and another value is that
// command's --timeout. The error is a *ChangeError.
func (ch *Change[R]) Wait(ctx context.Context, timeout time.Duration) (Result, error) {
	bound := ch.goal.limit
	if timeout > 0 {
		bound = limit{timeout: timeout}
	}
	bound.renews = bound.renews || ch.goal.renews
	return ch.client.await(ctx, ch.goal, bound)
}

func (c *Client) await(ctx context.Context, g goal, bound limit) (Result, error) {
	waiting, cancel := context.WithCancel(ctx)
	defer cancel()
	timer := newCountdown(bound.timeout, cancel)
	defer timer.pause(true)
	defer c.progress("")
	w := &watch{client: c, app: g.app}
	last, noted := verdict{wait: "nothing is known yet"}, ""
	var since time.Time
	for {
		list, err := w.next(waiting)
		switch {
		case isCode(err, api.CodeNotFound):
			list = nil
		case ctx.Err() != nil:
			return Result{}, &ChangeError{Outcome: OutcomeUnknown, err: interrupted{ctx.Err()}}
		case waiting.Err() != nil && last.wait == "" && last.outcome() != nil: // done, but not yet stable
			return Result{}, last.outcome()
		case waiting.Err() != nil:
			return Result{}, &ChangeError{Outcome: OutcomeTimedOut, err: fmt.Errorf("not done after %s: %s", bound.timeout, last.wait)}
		case err != nil:
			return Result{}, &ChangeError{Outcome: OutcomeUnknown, err: err}
		}
		before := last.mark
		if last = g.judge(ctx, list).withNeeded(g, list).onceStable(&since); bound.renews && last.mark != before {
			timer.reset(bound.timeout)
		}
		timer.pause(bound.pauses != nil && slices.ContainsFunc(list, bound.pauses))
		if last.done || last.fail != nil {
			last.result.Apps = slices.DeleteFunc(list, func(st AppStatus) bool { return g.only != nil && g.only[st.App] == "" })
			return last.result, last.outcome()
		}
		if last.note != "" && last.note != noted {
			c.notifyf(NoticeNote, "%s", last.note)
			noted = last.note
		}
		c.progress(last.wait + last.details)
		// A fast stream of changes must not become a fast stream of reads.
		if w.cursor == "" || isCode(err, api.CodeNotFound) {
			pause.For(waiting, retryPause)
		}
	}
}

// interrupted is the error of a wait whose context has ended.
type interrupted struct{ cause error }

func (interrupted) Error() string {
	return "interrupted; the committed change goes on (ganglion status)"
}
func (e interrupted) Unwrap() error { return e.cause }
