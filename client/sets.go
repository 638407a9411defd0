package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
)

// SetChange is a committed change of several apps or copies of a set, such as a Compose project.
type SetChange[R any] struct {
	Response R // the leader's response to the request

	parts     []setPart
	shortfall []error
	// finally runs after all parts have succeeded, and may still fail the wait. It may be nil.
	finally func(context.Context, time.Duration) error
}

// setPart is the change of one app or copy.
type setPart struct {
	name string
	wait func(context.Context, time.Duration) (Result, error)
	// explain adds the operation and its object to an error of wait.
	explain func(error) error
}

// PartResult is the result of one app or copy of a SetChange.
type PartResult struct {
	Name string
	Result
}

// Shortfall returns an error for each part of the request that the leader could not begin, joined as by errors.Join.
func (ch *SetChange[R]) Shortfall() error { return errors.Join(ch.shortfall...) }

// Wait waits for each part in turn, as Change.Wait does, and returns those that have succeeded. The error joins those of the
// other parts and that of Shortfall. Each of them wraps a *ChangeError.
func (ch *SetChange[R]) Wait(ctx context.Context, timeout time.Duration) (done []PartResult, _ error) {
	var failures []error
	for _, part := range ch.parts {
		switch result, err := part.wait(ctx, timeout); {
		case err == nil:
			done = append(done, PartResult{part.name, result})
		case ctx.Err() != nil:
			return done, part.explain(err)
		default:
			failures = append(failures, part.explain(err))
		}
	}
	if failures = append(failures, ch.shortfall...); len(failures) == 0 && ch.finally != nil {
		return done, ch.finally(ctx, timeout)
	}
	return done, errors.Join(failures...)
}

func failedf(format string, args ...any) error {
	return &ChangeError{Outcome: OutcomeFailed, err: fmt.Errorf(format, args...)}
}

func prefixed(prefix string) func(error) error {
	return func(err error) error { return fmt.Errorf("%s: %w", prefix, err) }
}

// postToSet sends an operation on a whole set to the leader.
func postToSet[R any](ctx context.Context, c *Client, set, verb string, req any) (*SetChange[R], error) {
	resp, err := postOnce[R](ctx, c, "/v1/sets/"+url.PathEscape(set)+"/"+verb, req)
	switch {
	case isCode(err, api.CodeUnknown):
		return nil, &ChangeError{Outcome: OutcomeUnknown, err: err}
	case err != nil:
		return nil, err
	}
	return &SetChange[R]{Response: resp}, nil
}

// RollbackSet returns a project to an earlier release, with the values of secrets that came with it. If one app or secret
// cannot go back, none does. Wait also fails if a service was pruned since, or if an app of the project is down afterwards.
// Do not call Wait on the result of a dry run.
func (c *Client) RollbackSet(ctx context.Context, set string, req api.SetRollbackRequest) (*SetChange[api.SetRollbackResponse], error) {
	change, err := sendAccepting(req.Accept, func(accept []api.RiskKind) (*SetChange[api.SetRollbackResponse], error) {
		req.Accept = accept
		return postToSet[api.SetRollbackResponse](ctx, c, set, "rollback", req)
	})
	if err != nil || req.DryRun {
		return change, err
	}

	for _, app := range change.Response.Apps {
		c.warnOfPartedVolumes(app.Parted)
		if app.GivenUp != "" {
			continue
		}
		one := &Change[api.RollbackResponse]{client: c, goal: rollbackCondition(app.RollbackResponse)}
		change.parts = append(change.parts, setPart{app.App, one.Wait, func(err error) error {
			if e, ok := errors.AsType[*ChangeError](err); ok && e.App.Version == app.From && app.From != app.Versions[app.App] {
				return fmt.Errorf("rollback %s: %w; it keeps its new version", app.App, err) // the rollback failed, and was undone
			}
			return fmt.Errorf("rollback %s: %w", app.App, err)
		}})
	}
	if pruned := change.Response.Pruned; len(pruned) > 0 {
		change.shortfall = []error{failedf("rollback %s: a rollback cannot bring back the pruned %s; apply the earlier files", set, phrase.List(pruned))}
	}
	change.finally = func(ctx context.Context, timeout time.Duration) error { return c.checkSetIsUp(ctx, set, timeout) }
	return change, nil
}

// checkSetIsUp fails if an app of a set has no ready copy, although it should run. It first waits for the rollbacks that the
// mesh has begun by itself.
func (c *Client) checkSetIsUp(ctx context.Context, set string, timeout time.Duration) error {
	c.awaitAutomaticRollbacks(ctx, set, cmp.Or(timeout, 2*time.Minute))

	list, err := c.Apps(ctx)
	if err != nil {
		return &ChangeError{Outcome: OutcomeUnknown, err: err}
	}
	var down []string
	for _, st := range list {
		if st.Set == set && st.Ready == 0 && st.Want > 0 && st.State != topology.AppStopped && st.State != topology.AppSteady && !troubles.IsJob(st) {
			down = append(down, st.App)
		}
	}
	if len(down) > 0 {
		return failedf("rollback %s: %s has no ready copy, and no version to go back to; apply the earlier files", set, strings.Join(down, ", "))
	}
	return nil
}

// awaitAutomaticRollbacks returns when no app of a set is going back from a failed version, or after the timeout.
func (c *Client) awaitAutomaticRollbacks(ctx context.Context, set string, timeout time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	isGoingBack := func(st AppStatus) bool {
		return st.Set == set && st.Rollout.Failed != "" && st.Rollout.Outcome == "" && st.State != topology.AppStopped
	}
	for list, err := range c.Watch(ctx, "") {
		if err != nil || !slices.ContainsFunc(list, isGoingBack) { // after an error, the caller reads the status again and reports it
			return
		}
	}
}

// MoveSet moves the copies of a set that have data to one host, except those with peers. The leader checks all moves before
// it begins any.
func (c *Client) MoveSet(ctx context.Context, set string, req api.SetMoveRequest) (*SetChange[api.SetMoveResponse], error) {
	change, err := postToSet[api.SetMoveResponse](ctx, c, set, "move", req)
	if err != nil {
		return nil, err
	}
	for _, move := range change.Response.Copies {
		one := &Change[api.MoveResponse]{client: c, goal: moveCondition(move.Copy, move)}
		change.parts = append(change.parts, setPart{move.Copy, one.Wait, prefixed("move " + set + " to " + req.Host + ": " + move.Copy)})
	}
	return change, nil
}

// RecoverSet starts those copies of a set whose hosts are off on one host, from their mirrors. The copies lack the writes
// since their last mirror. Wait also fails if a copy stays down. Do not call Wait on the result of a dry run.
func (c *Client) RecoverSet(ctx context.Context, set string, req api.SetRecoverRequest) (*SetChange[api.SetRecoverResponse], error) {
	change, err := postToSet[api.SetRecoverResponse](ctx, c, set, "recover", req)
	if err != nil {
		return nil, err
	}
	for _, down := range change.Response.Down {
		change.shortfall = append(change.shortfall, failedf("%s", down))
	}
	for _, r := range change.Response.Copies {
		if r.Waits != "" { // an app of the copy's group has no mirror
			change.shortfall = append(change.shortfall, failedf("%s stays down: %s", &state.ColocationGroup{Apps: r.Group}, textfile.OneLine(r.Waits)))
			continue
		}
		one := &Change[api.RecoverResponse]{client: c, goal: recoveryCondition(r.Copy, r)}
		change.parts = append(change.parts, setPart{r.Copy, one.Wait, prefixed("start " + set + " from its mirrors: " + r.Copy)})
	}
	return change, nil
}
