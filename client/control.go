package client

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/front/statustext"
	"github.com/ganglion-mesh/ganglion/internal/textfile"
)

// Verb is a way to control an app without changing its declaration.
type Verb string

// The verbs of Control.
const (
	Stop    Verb = "stop"    // the app stays declared
	Start   Verb = "start"   // after Stop
	Restart Verb = "restart" // by the app's update rule; a job runs again
)

// check refuses a request that the agent would take for a different one: "web/" would reach all
// copies, and another verb another route.
func (v Verb) check(target string) error {
	switch {
	case v != Stop && v != Start && v != Restart:
		return api.Invalidf("control %s: unknown verb %q; use stop, start or restart", target, v)
	case strings.HasSuffix(target, "/"):
		return api.Invalidf("%s %s: the number of the copy is missing", v, target)
	}
	return nil
}

// Control stops, starts or restarts an app, or one copy such as "web/2". Unplaced copies do not
// fail the Wait for a whole app.
func (c *Client) Control(ctx context.Context, verb Verb, target string) (*Change[api.ApplyResponse], error) {
	if err := verb.check(target); err != nil {
		return nil, err
	}
	app, query := splitTarget(target)
	resp, err := post[api.ApplyResponse](ctx, c, appPath(app, string(verb)), query, nil)
	a := control{verb: verb, app: app, revision: resp.Revision}
	if target != app {
		a.copy = target
	}
	return newChange(c, resp, err, goal{app: app, judge: a.judge, limit: limit{timeout: 2 * time.Minute, pauses: a.pauses}})
}

// control is a committed stop, start or restart.
type control struct {
	verb     Verb
	app      string
	copy     string // its ID; empty: all copies
	revision uint64
}

// pauses reports whether the default timeout stands still: while a copy stops or has its last round, and while the run
// that a restart began is at work or between two tries.
func (a control) pauses(st AppStatus) bool {
	awaitsRun := a.verb == Restart && (st.Kind == intent.KindOnce || st.Kind == intent.KindSchedule)
	return anyCopyIs(st, topology.CopyStopping) || a.lastRound(st) != "" || awaitsRun && anyCopyIs(st, topology.CopyRunning, topology.CopyBackoff)
}

// judge checks whether the stop, start or restart has taken effect.
func (a control) judge(_ context.Context, list []AppStatus) verdict {
	if len(list) == 0 {
		return deleted(a.app)
	}
	st := list[0]
	// A start, or a restart of one copy, does not end a hold. But the cause may be mended by now.
	held := st.State == topology.AppHeld && a.verb != Stop
	unplaced := len(st.Copies) == 0 || slices.ContainsFunc(st.Copies, func(cp CopyStatus) bool { return cp.Host == "" || cp.NoPlace != "" })
	if held && (a.verb == Restart && a.copy == "" || unplaced) {
		return heldVerdict(st)
	}
	if a.verb != Stop && (st.Kind == intent.KindOnce || st.Kind == intent.KindSchedule) {
		return a.judgeJob(st)
	}
	if err := a.failure(st); err != nil { // it must last, because it may be from before the request
		return verdict{done: true, stableFor: outcomeLate, shortfall: err, wait: statustext.NotSteady(st)}
	}
	if a.copy == "" && a.verb != Stop && !held {
		return judgeSteady(st)
	}
	for _, cp := range st.Copies {
		if a.copy != "" && cp.ID != a.copy {
			continue
		}
		if a.copy != "" && a.verb != Stop && cp.NoPlace != "" {
			return failed(OutcomeNoPlace, st, "%s; the copy starts once it is placed", statustext.Waits(cp, nil))
		}
		if a.verb == Stop && !atRest(cp) || a.verb != Stop && !cp.Ready && !cp.Done {
			return verdict{wait: statustext.Copy(cp)}
		}
	}
	if a.verb == Restart && st.State == topology.AppRolling {
		return verdict{wait: statustext.NotSteady(st)}
	}
	wait := a.lastRound(st)
	return verdict{done: wait == "", wait: wait}
}

// lastRound returns a line while a stop waits for a mirror.
func (a control) lastRound(st AppStatus) string {
	for _, d := range st.Data {
		if a.verb == Stop && (a.copy == "" || d.Copy == a.copy) && d.Mirror != nil && d.Mirror.LastRound {
			return d.Copy + ": its mirror gets the last writes"
		}
	}
	return ""
}

func heldVerdict(st AppStatus) verdict {
	return failed(OutcomeHeld, st, "%s is held: %s", st.App, statustext.Held(st))
}

// failure returns an error if a copy that was to start has failed.
func (a control) failure(st AppStatus) error {
	for _, cp := range st.Copies {
		switch {
		case a.verb == Stop || a.copy != "" && cp.ID != a.copy:
		case st.State == topology.AppHeld && (cp.State == topology.CopyFailed || cp.State == topology.CopyBackoff):
			return heldVerdict(st).fail
		case cp.State == topology.CopyFailed && (a.copy != "" || len(st.Copies) == 1): // among several, its turn may not have come
			return failed(OutcomeFailed, st, "%s cannot run: %s", a.app, statustext.Copy(cp)).fail
		}
	}
	return nil
}

// judgeJob checks whether a started or restarted job has ended, or a schedule is active.
func (a control) judgeJob(st AppStatus) verdict {
	switch {
	case a.verb == Restart && st.Last != nil && st.Last.Index > a.revision:
		return a.judgeRun(st)
	case a.verb == Restart && st.State == topology.AppStopped:
		return failed(OutcomeStopped, st, "%s is stopped; its run begins after ganglion start %s", st.App, st.App)
	case a.verb == Restart && st.Kind == intent.KindSchedule:
		return a.judgeRun(st)
	case st.Kind == intent.KindSchedule:
		return verdict{done: scheduled(st), wait: statustext.NotSteady(st)}
	case st.State == topology.AppDegraded:
		return failed(OutcomeFailed, st, "%s has failed: %s", st.App, textfile.OneLine(st.Why))
	}
	return judgeSteady(st)
}

// judgeSteady checks whether an app is as declared. Unplaced copies do not count: they must
// not fail a restart of the others.
func judgeSteady(st AppStatus) verdict {
	if v := allPlaced(st.Version, st); v.done {
		return verdict{done: true, stableFor: v.stableFor, wait: statustext.NotSteady(st)}
	}
	return verdict{done: st.State == topology.AppSteady, wait: statustext.NotSteady(st)}
}

// judgeRun checks the outcome of the run that a restart of a job began.
func (a control) judgeRun(st AppStatus) verdict {
	last := st.Last
	switch {
	case last != nil && last.Index == 0: // a leader of an earlier release does not say which run it was
		return verdict{done: scheduled(st), wait: statustext.NotSteady(st)}
	case last == nil || last.Index <= a.revision:
		wait := fmt.Sprintf("the run of %s is under way", st.App)
		if len(st.Copies) > 0 {
			wait += ": " + statustext.Copy(st.Copies[0])
		}
		return verdict{wait: wait}
	case last.Outcome != topology.RunDone:
		return failed(OutcomeFailed, st, "its run has %s: %s", outcomeVerb(last.Outcome), cmp.Or(textfile.OneLine(last.Why), "-"))
	}
	return verdict{done: true, result: Result{Run: last}}
}

func outcomeVerb(o topology.RunOutcome) string {
	if o == topology.RunFailed {
		return "failed"
	}
	return "been " + string(o)
}

// atRest reports whether a copy has no process, or is on a lost host.
func atRest(cp CopyStatus) bool {
	rests := cp.State == topology.CopyStopped || cp.State == topology.CopyPending || cp.State == topology.CopyFailed
	return cp.State == topology.CopyLost || cp.Pid == 0 && rests
}
