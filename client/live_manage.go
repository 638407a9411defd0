package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/live/decide"
)

// Live manages live programs, such as autoscalers, which the leader runs repeatedly. Each computes
// the specs of one group of apps, called a set, and is identified by the name of that set.
type Live struct{ client *Client }

// Live returns the API for live programs, such as autoscalers.
func (c *Client) Live() Live { return Live{c} }

func liveProgramURLPath(programName, suffix string) string {
	return "/v1/live/" + url.PathEscape(programName) + suffix
}

// List returns the status of all live programs.
func (l Live) List(ctx context.Context) ([]api.LiveStatus, error) {
	return get[[]api.LiveStatus](ctx, l.client, "/v1/live", nil)
}

// Status returns the status of the live program that manages the named group of apps.
func (l Live) Status(ctx context.Context, set string) (api.LiveStatus, error) {
	return get[api.LiveStatus](ctx, l.client, liveProgramURLPath(set, ""), nil)
}

// LastRun can be passed to Live.Run and Live.Replay to select a live program's most recent run, even one that changed no app.
const LastRun = "last"

// Run returns the input and output of a past run of a live program. Select the run with LastRun, or with the
// index under which its changes were committed.
func (l Live) Run(ctx context.Context, set, run string) (api.LiveRun, error) {
	return get[api.LiveRun](ctx, l.client, liveProgramURLPath(set, "/runs/"+url.PathEscape(run)), nil)
}

// Replay runs the current version of a live program on the recorded input of a past run. The result is returned,
// but not applied.
func (l Live) Replay(ctx context.Context, set, run string) (api.LiveRun, error) {
	return post[api.LiveRun](ctx, l.client, liveProgramURLPath(set, "/runs/"+url.PathEscape(run)+"/replay"), nil, struct{}{})
}

// Approve lets a live program make changes that are awaiting manual approval. Pass the Pending field of the
// status that was reviewed. If the reasons for requiring approval have changed since then, nothing is approved.
func (l Live) Approve(ctx context.Context, set, pending string) (api.LiveStatus, error) {
	return post[api.LiveStatus](ctx, l.client, liveProgramURLPath(set, "/approve"), nil, api.LiveApproval{Pending: pending})
}

// Pause suspends a live program, so that the apps that it manages can be changed by hand.
func (l Live) Pause(ctx context.Context, set string) error {
	return errorOnly(postOnce[ignoredBody](ctx, l.client, liveProgramURLPath(set, "/pause"), struct{}{}))
}

// Resume undoes Pause, so that the program manages its apps again.
func (l Live) Resume(ctx context.Context, set string) error {
	return errorOnly(postOnce[ignoredBody](ctx, l.client, liveProgramURLPath(set, "/resume"), struct{}{}))
}

// Delete removes a live program. The apps that it managed stay as they are.
func (l Live) Delete(ctx context.Context, set string) error {
	return errorOnly(sendDelete[ignoredBody](ctx, l.client, liveProgramURLPath(set, "")))
}

// View returns the input that live programs currently get: the state of the mesh, and the metrics that they read.
func (l Live) View(ctx context.Context) (intent.ViewData, error) {
	list, err := l.List(ctx)
	if err != nil {
		return intent.ViewData{}, err
	}
	step, err := l.requestDryRunStep(ctx, api.LivePlanRequest{})
	values := metricCache{live: l}
	for _, st := range list {
		if err == nil {
			_, err = values.fetchUncached(ctx, st.Reads)
		}
	}
	values.samples.AddTo(&step.View)
	return step.View, err
}

func (l Live) requestDryRunStep(ctx context.Context, req api.LivePlanRequest) (api.LivePlan, error) {
	return post[api.LivePlan](ctx, l.client, "/v1/live-plan", nil, req)
}

// metricCache caches metrics for the dry run of a live program. Each metric is measured only once, so that all
// steps of the dry run see the same value.
type metricCache struct {
	live          Live
	samples       decide.SamplesByQuery
	missingReason map[intent.Read]string // has a key for every fetched metric; the text says why it has no value
}

// fetchUncached has the mesh measure the requested values that are not cached yet, and reports whether there were any.
func (m *metricCache) fetchUncached(ctx context.Context, queries []intent.Read) (bool, error) {
	queries = slices.DeleteFunc(slices.Clone(queries), func(r intent.Read) bool {
		_, known := m.missingReason[r]
		return known || !r.Measured()
	})
	if len(queries) == 0 {
		return false, nil
	}
	if m.missingReason == nil {
		m.samples, m.missingReason = decide.SamplesByQuery{}, map[intent.Read]string{}
	}
	defer m.live.client.showProgress("")
	m.live.client.showProgress("measuring the " + queries[0].String())
	list, err := post[[]api.Measure](ctx, m.live.client, "/v1/measure", nil, queries)
	for _, x := range list {
		m.samples[x.Read], m.missingReason[x.Read] = x.Samples, x.Why
	}
	return true, err
}

// LiveChange is the result of deploying a live program. Calling its Wait method is optional; the
// leader runs the program either way.
type LiveChange struct {
	Set     string
	Applied uint64 // the mesh revision at which this change was committed

	live    Live
	approve bool
}

const (
	// missingGrace is how long LiveChange.Wait allows for a live program's input metrics to appear once the deployed apps are
	// ready.
	missingGrace = 10 * time.Second
	// failureGrace is how long LiveChange.Wait tolerates a failing program. It leaves time for a retry, because even a
	// correct program can time out on a busy leader.
	failureGrace = 5 * time.Second
)

// Wait blocks until the newly deployed program has run and the apps that it declares are ready. It does not wait for
// delayed scale-downs. On failure it returns a *ChangeError along with the last status. A timeout of 0 selects the default
// of ganglion apply.
func (ch *LiveChange) Wait(ctx context.Context, timeout time.Duration) (st api.LiveStatus, err error) {
	var ready time.Time // when the apps became ready while metrics were still missing
	for rounds := 0; ; sleep.For(ctx, retryPause) {
		if st, err = ch.awaitProgramRun(ctx, cmp.Or(timeout, time.Minute)); err != nil {
			return st, err
		}
		for _, h := range st.Holds {
			if h.Kind != topology.HoldLowering && (h.Kind != topology.HoldMissing || !ready.IsZero() && time.Since(ready) > missingGrace) {
				return st, ch.changesBlockedError(h)
			}
		}

		err = ch.awaitManagedAppsReady(ctx, st, timeout)
		if failure, ok := errors.AsType[*ChangeError](err); ok && failure.Outcome == OutcomeSuperseded && rounds < 3 {
			rounds++ // the program has changed the app again
			continue
		}

		if err != nil || !slices.ContainsFunc(st.Holds, func(h topology.Hold) bool { return h.Kind == topology.HoldMissing }) {
			return st, err
		}
		ready = cmp.Or(ready, time.Now())
	}
}

func (ch *LiveChange) changesBlockedError(blocker topology.Hold) error {
	advice := "ganglion live show "
	if blocker.Kind == topology.HoldApproval {
		advice = "to go on anyway, run ganglion live approve "
	}
	return &ChangeError{
		Outcome: OutcomeHeld,
		err:     fmt.Errorf("live program %s is declared, but held: %s (%s%[1]s)", ch.Set, textfile.OneLine(blocker.Why), advice),
	}
}

// awaitProgramRun waits until the leader has run the program and committed the changes that it may make now. Changes that
// are blocked, for example pending approval, are listed in the returned status.
func (ch *LiveChange) awaitProgramRun(ctx context.Context, timeout time.Duration) (api.LiveStatus, error) {
	defer ch.live.client.showProgress("")
	for begun := time.Now(); ; sleep.For(ctx, retryPause) {
		st, err := ch.live.Status(ctx, ch.Set)
		waits := slices.IndexFunc(st.Holds, func(h topology.Hold) bool {
			return h.Kind == topology.HoldStarting || h.Kind == topology.HoldPace || h.Kind == topology.HoldFailed && time.Since(begun) < min(failureGrace, timeout)
		})
		switch {
		case ctx.Err() != nil:
			return st, &ChangeError{Outcome: OutcomeUnknown, err: interruptedError{ctx.Err()}}
		case isCode(err, api.CodeNotFound), err == nil && (st.Applied != ch.Applied || st.Paused):
			return st, &ChangeError{Outcome: OutcomeSuperseded, err: fmt.Errorf("live program %s was changed, paused or deleted meanwhile", ch.Set)}
		case err != nil: // retry: the leader may have changed, or the agent may be restarting
		case waits >= 0:
			err = errors.New(st.Holds[waits].Why)
		case ch.approve && slices.ContainsFunc(st.Holds, func(h topology.Hold) bool { return h.Kind == topology.HoldApproval }):
			if st, err = ch.live.Approve(ctx, ch.Set, st.Pending); err == nil {
				ch.approve = false
				continue
			}
		default:
			return st, nil
		}
		if time.Since(begun) > timeout {
			return st, &ChangeError{Outcome: OutcomeTimedOut, err: fmt.Errorf("live program %s is not done after %s: %w", ch.Set, timeout, err)}
		}
		ch.live.client.showProgress(ch.Set + ": " + err.Error())
	}
}

// awaitManagedAppsReady waits until the apps that the program declared in its latest run are ready.
func (ch *LiveChange) awaitManagedAppsReady(ctx context.Context, st api.LiveStatus, timeout time.Duration) error {
	versions, deadline := maps.Clone(st.Versions), 2*time.Minute
	if run, err := ch.live.Run(ctx, ch.Set, LastRun); err == nil { // If the program's latest output is unavailable, wait for every app that it manages.
		declared := state.KeysOf(run.Output.Intents)
		maps.DeleteFunc(versions, func(app, _ string) bool { return !slices.Contains(declared, app) })
		deadline = longestDeadline(run.Output.Intents)
	}
	if len(versions) == 0 {
		return nil
	}
	_, err := (&Change[ignoredBody]{client: ch.live.client, goal: applyWaitCondition(versions, deadline)}).Wait(ctx, timeout)
	return err
}
