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
	"github.com/ganglion-mesh/ganglion/internal/pause"
	"github.com/ganglion-mesh/ganglion/internal/textfile"
)

// Live controls the live programs of a mesh.
type Live struct{ client *Client }

// Live returns the calls about live programs.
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

// Run returns the view and the output of a run: LastRun, or the index of a decision.
func (l Live) Run(ctx context.Context, set, run string) (api.LiveRun, error) {
	return get[api.LiveRun](ctx, l.client, livePath(set, "/runs/"+url.PathEscape(run)), nil)
}

// Replay has the leader run the present program on the view of a run. It changes nothing.
func (l Live) Replay(ctx context.Context, set, run string) (api.LiveRun, error) {
	return post[api.LiveRun](ctx, l.client, livePath(set, "/runs/"+url.PathEscape(run)+"/replay"), nil, struct{}{})
}

// Approve applies the output of a program at once, unless its holds have changed since a status
// with that Pending.
func (l Live) Approve(ctx context.Context, set, pending string) (api.LiveStatus, error) {
	return post[api.LiveStatus](ctx, l.client, livePath(set, "/approve"), nil, api.LiveApproval{Pending: pending})
}

// Pause stops a program, so that users can change the intents of its set.
func (l Live) Pause(ctx context.Context, set string) error {
	return errOf(postOnce[ignored](ctx, l.client, livePath(set, "/pause"), struct{}{}))
}

// Resume gives a set back to its program.
func (l Live) Resume(ctx context.Context, set string) error {
	return errOf(postOnce[ignored](ctx, l.client, livePath(set, "/resume"), struct{}{}))
}

// Delete removes a program. The intents of its set stay as they are.
func (l Live) Delete(ctx context.Context, set string) error {
	return errOf(remove[ignored](ctx, l.client, livePath(set, "")))
}

// View returns the present view, with the measured values that the live programs of the mesh read.
func (l Live) View(ctx context.Context) (intent.ViewData, error) {
	list, err := l.List(ctx)
	if err != nil {
		return intent.ViewData{}, err
	}
	step, err := l.step(ctx, api.LivePlanRequest{})
	values := measurements{live: l}
	for _, st := range list {
		if err == nil {
			_, err = values.add(ctx, st.Reads)
		}
	}
	values.samples.AddTo(&step.View)
	return step.View, err
}

func (l Live) step(ctx context.Context, req api.LivePlanRequest) (api.LivePlan, error) {
	return post[api.LivePlan](ctx, l.client, "/v1/live-plan", nil, req)
}

// measurements holds measured values. Each is measured once, so that it is the same in all steps
// of a rehearsal.
type measurements struct {
	live    Live
	samples live.Measured
	why     map[intent.Read]string // has every read that was measured
}

// add measures the values that are new, and reports whether there were any.
func (m *measurements) add(ctx context.Context, reads []intent.Read) (bool, error) {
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
	defer m.live.client.progress("")
	m.live.client.progress("measuring the " + reads[0].String())
	list, err := post[[]api.Measure](ctx, m.live.client, "/v1/measure", nil, reads)
	for _, x := range list {
		m.samples[x.Read], m.why[x.Read] = x.Samples, x.Why
	}
	return true, err
}

// LiveChange is a live program that is declared. The leader runs it whether or not anybody waits.
type LiveChange struct {
	Set     string
	Applied uint64 // as api.LiveStatus.Applied

	live    Live
	approve bool
}

const (
	// missingGrace is how long a value may stay missing after all declared apps are ready.
	missingGrace = 10 * time.Second
	// failureGrace covers a second run, because a busy leader can time out a good program.
	failureGrace = 5 * time.Second
)

// Wait follows the program until the mesh has its output, apart from counts that are yet to go
// down, and those apps run and are ready. It returns the last status also with an error, which is a
// *ChangeError. A timeout of 0 is that of ganglion apply.
func (ch *LiveChange) Wait(ctx context.Context, timeout time.Duration) (st api.LiveStatus, err error) {
	var ready time.Time // since when only values are missing
	for rounds := 0; ; pause.For(ctx, retryPause) {
		if st, err = ch.decided(ctx, cmp.Or(timeout, time.Minute)); err != nil {
			return st, err
		}
		for _, h := range st.Holds {
			if h.Kind != topology.HoldLowering && (h.Kind != topology.HoldMissing || !ready.IsZero() && time.Since(ready) > missingGrace) {
				return st, ch.held(h)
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

func (ch *LiveChange) held(h topology.Hold) error {
	advice := "ganglion live show "
	if h.Kind == topology.HoldApproval {
		advice = "to go on anyway, run ganglion live approve "
	}
	return &ChangeError{Outcome: OutcomeHeld, err: fmt.Errorf("live program %s is declared, but held: %s (%s%[1]s)", ch.Set, textfile.OneLine(h.Why), advice)}
}

// decided waits until the leader has run the program and committed what it can.
func (ch *LiveChange) decided(ctx context.Context, timeout time.Duration) (api.LiveStatus, error) {
	defer ch.live.client.progress("")
	for begun := time.Now(); ; pause.For(ctx, retryPause) {
		st, err := ch.live.Status(ctx, ch.Set)
		waits := slices.IndexFunc(st.Holds, func(h topology.Hold) bool {
			return h.Kind == topology.HoldStarting || h.Kind == topology.HoldPace || h.Kind == topology.HoldFailed && time.Since(begun) < min(failureGrace, timeout)
		})
		switch {
		case ctx.Err() != nil:
			return st, &ChangeError{Outcome: OutcomeUnknown, err: interrupted{ctx.Err()}}
		case isCode(err, api.CodeNotFound), err == nil && (st.Applied != ch.Applied || st.Paused):
			return st, &ChangeError{Outcome: OutcomeSuperseded, err: fmt.Errorf("live program %s was changed, paused or deleted meanwhile", ch.Set)}
		case err != nil: // a new leader, or an agent that restarts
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
		ch.live.client.progress(ch.Set + ": " + err.Error())
	}
}

// awaitApps waits for the apps of the program's last output.
func (ch *LiveChange) awaitApps(ctx context.Context, st api.LiveStatus, timeout time.Duration) error {
	versions, deadline := maps.Clone(st.Versions), 2*time.Minute
	if run, err := ch.live.Run(ctx, ch.Set, LastRun); err == nil { // else all apps of the set count
		declared := topology.KeysOf(run.Output.Intents)
		maps.DeleteFunc(versions, func(app, _ string) bool { return !slices.Contains(declared, app) })
		deadline = longestDeadline(run.Output.Intents)
	}
	if len(versions) == 0 {
		return nil
	}
	_, err := (&Change[ignored]{client: ch.live.client, goal: applyGoal(versions, deadline)}).Wait(ctx, timeout)
	return err
}
