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
	"github.com/ganglion-mesh/ganglion/consensus/live"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
)

// Live controls the live programs of a mesh: Go programs that the leader runs repeatedly to compute a set of intents.
type Live struct{ client *Client }

// Live returns the API for managing the mesh's live programs.
func (c *Client) Live() Live { return Live{c} }

func livePath(set, rest string) string { return "/v1/live/" + url.PathEscape(set) + rest }

// List returns the status of all live programs.
func (l Live) List(ctx context.Context) ([]api.LiveStatus, error) {
	list, err := get[[]api.LiveStatus](ctx, l.client, "/v1/live", nil)
	if isCode(err, api.CodeNotFound) {
		err = errors.New("live programs need a later release than this agent or the leader runs; upgrade the agents of all voters first")
	}
	return list, err
}

// Status returns the status of the live program of a set.
func (l Live) Status(ctx context.Context, set string) (api.LiveStatus, error) {
	return get[api.LiveStatus](ctx, l.client, livePath(set, ""), nil)
}

// LastRun names the latest run of a program, whether or not it has changed anything.
const LastRun = "last"

// Run returns the input (view) and the output of one run of a live program. run is LastRun, or the index of a decision.
func (l Live) Run(ctx context.Context, set, run string) (api.LiveRun, error) {
	return get[api.LiveRun](ctx, l.client, livePath(set, "/runs/"+url.PathEscape(run)), nil)
}

// Replay has the leader run the current program on the input (view) of an earlier run. It changes nothing.
func (l Live) Replay(ctx context.Context, set, run string) (api.LiveRun, error) {
	return post[api.LiveRun](ctx, l.client, livePath(set, "/runs/"+url.PathEscape(run)+"/replay"), nil, struct{}{})
}

// Approve applies the output of a live program that waits for approval. Pass the Pending field of a status that the caller
// has read. If the reasons for holding the output back have changed since then, nothing is approved.
func (l Live) Approve(ctx context.Context, set, pending string) (api.LiveStatus, error) {
	return post[api.LiveStatus](ctx, l.client, livePath(set, "/approve"), nil, api.LiveApproval{Pending: pending})
}

// Pause stops a program, so that users can change the intents of its set.
func (l Live) Pause(ctx context.Context, set string) error {
	return errorOnly(postOnce[ignoredBody](ctx, l.client, livePath(set, "/pause"), struct{}{}))
}

// Resume undoes Pause: the live program controls the intents of its set again.
func (l Live) Resume(ctx context.Context, set string) error {
	return errorOnly(postOnce[ignoredBody](ctx, l.client, livePath(set, "/resume"), struct{}{}))
}

// Delete removes a program. The intents of its set stay as they are.
func (l Live) Delete(ctx context.Context, set string) error {
	return errorOnly(sendDelete[ignoredBody](ctx, l.client, livePath(set, "")))
}

// View returns the current state of the mesh as live programs see it, with the measured values that they read.
func (l Live) View(ctx context.Context) (intent.ViewData, error) {
	list, err := l.List(ctx)
	if err != nil {
		return intent.ViewData{}, err
	}
	step, err := l.planStep(ctx, api.LivePlanRequest{})
	values := measurements{live: l}
	for _, st := range list {
		if err == nil {
			_, err = values.measureNew(ctx, st.Reads)
		}
	}
	values.samples.AddTo(&step.View)
	return step.View, err
}

func (l Live) planStep(ctx context.Context, req api.LivePlanRequest) (api.LivePlan, error) {
	return post[api.LivePlan](ctx, l.client, "/v1/live-plan", nil, req)
}

// measurements caches the measured values that a live program reads. Each is measured once, so that it is the same in all
// steps of a dry run.
type measurements struct {
	live    Live
	samples live.Measured
	why     map[intent.Read]string // why a read has no value; has a key for every read that was measured
}

// measureNew has the mesh measure the requested values that are not cached yet, and reports whether there were any.
func (m *measurements) measureNew(ctx context.Context, reads []intent.Read) (bool, error) {
	reads = slices.DeleteFunc(slices.Clone(reads), func(r intent.Read) bool {
		_, known := m.why[r]
		return known || !r.Measured()
	})
	if len(reads) == 0 {
		return false, nil
	}
	if m.why == nil {
		m.samples, m.why = live.Measured{}, map[intent.Read]string{}
	}
	defer m.live.client.showProgress("")
	m.live.client.showProgress("measuring the " + reads[0].String())
	list, err := post[[]api.Measure](ctx, m.live.client, "/v1/measure", nil, reads)
	for _, x := range list {
		m.samples[x.Read], m.why[x.Read] = x.Samples, x.Why
	}
	return true, err
}

// LiveChange is the committed declaration of a live program. The leader runs the program whether or not anybody waits.
type LiveChange struct {
	Set     string
	Applied uint64 // the mesh revision at which the live program was declared

	live    Live
	approve bool
}

const (
	// missingGrace is how long a value that a live program reads may stay missing after all its apps are ready.
	missingGrace = 10 * time.Second
	// failureGrace is how long a failed run is tolerated. It allows a second run, because a busy leader can time out a
	// good program.
	failureGrace = 5 * time.Second
)

// Wait waits until the mesh has applied the live program's output, and its apps are ready. It does not wait for delayed
// scale-downs. It returns the last status even with an error, which is a *ChangeError. A timeout of 0 is the default of
// ganglion apply.
func (ch *LiveChange) Wait(ctx context.Context, timeout time.Duration) (st api.LiveStatus, err error) {
	var ready time.Time // since when the apps are ready, and the program waits only for measured values
	for rounds := 0; ; sleep.For(ctx, retryPause) {
		if st, err = ch.awaitDecision(ctx, cmp.Or(timeout, time.Minute)); err != nil {
			return st, err
		}
		for _, h := range st.Holds {
			if h.Kind != topology.HoldLowering && (h.Kind != topology.HoldMissing || !ready.IsZero() && time.Since(ready) > missingGrace) {
				return st, ch.heldError(h)
			}
		}

		err = ch.awaitApps(ctx, st, timeout)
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

func (ch *LiveChange) heldError(h topology.Hold) error {
	advice := "ganglion live show "
	if h.Kind == topology.HoldApproval {
		advice = "to go on anyway, run ganglion live approve "
	}
	return &ChangeError{Outcome: OutcomeHeld, err: fmt.Errorf("live program %s is declared, but held: %s (%s%[1]s)", ch.Set, textfile.OneLine(h.Why), advice)}
}

// awaitDecision waits until the leader has run the program and committed the part of its output that is not held back.
func (ch *LiveChange) awaitDecision(ctx context.Context, timeout time.Duration) (api.LiveStatus, error) {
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

// awaitApps waits for the apps of the program's last output.
func (ch *LiveChange) awaitApps(ctx context.Context, st api.LiveStatus, timeout time.Duration) error {
	versions, deadline := maps.Clone(st.Versions), 2*time.Minute
	if run, err := ch.live.Run(ctx, ch.Set, LastRun); err == nil { // if the last run cannot be read, wait for all apps of the set
		declared := topology.KeysOf(run.Output.Intents)
		maps.DeleteFunc(versions, func(app, _ string) bool { return !slices.Contains(declared, app) })
		deadline = longestDeadline(run.Output.Intents)
	}
	if len(versions) == 0 {
		return nil
	}
	_, err := (&Change[ignoredBody]{client: ch.live.client, goal: applyGoal(versions, deadline)}).Wait(ctx, timeout)
	return err
}
