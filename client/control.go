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
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
	"github.com/ganglion-mesh/ganglion/internal/troubles/statustext"
)

// Verb is a way to control an app without changing its declaration.
type Verb string

// The verbs of Control.
const (
	Stop    Verb = "stop"    // stops the copies; the app stays declared
	Start   Verb = "start"   // starts stopped copies again
	Restart Verb = "restart" // restarts the copies according to the app's update settings; a job runs again
)

// validate refuses a verb or target that the agent would misread: the target "web/" would address all copies, and an unknown
// verb would address another API route.
func (v Verb) validate(target string) error {
	switch {
	case v != Stop && v != Start && v != Restart:
		return api.Invalidf("control %s: unknown verb %q; use stop, start or restart", target, v)
	case strings.HasSuffix(target, "/"):
		return api.Invalidf("%s %s: the number of the copy is missing", v, target)
	}
	return nil
}

// Control stops, starts or restarts an app, or one copy such as "web/2". After a start or restart, Wait succeeds
// once the copies have been ready for update.healthy_for. Unplaced copies do not fail it, if another copy runs. After a stop,
// the outcome is OutcomeUnknown if a host that does not answer may still run a copy.
func (c *Client) Control(ctx context.Context, verb Verb, target string) (*Change[api.ApplyResponse], error) {
	if err := verb.validate(target); err != nil {
		return nil, err
	}
	app, query := splitTarget(target)
	resp, err := post[api.ApplyResponse](ctx, c, appPath(app, string(verb)), query, nil)
	return newChange(c, resp, err, controlCondition(verb, target, resp))
}

func controlCondition(verb Verb, target string, resp api.ApplyResponse) waitCondition {
	app, _ := splitTarget(target)
	a := controlAction{verb: verb, app: app, revision: resp.Revision}
	if target != app {
		a.copy = target
	}
	return waitCondition{app: app, judge: a.judgeCompletion, limit: waitLimit{timeout: 2 * time.Minute, pauses: a.shouldPauseTimeout}}
}

// controlAction is a committed stop, start or restart.
type controlAction struct {
	verb     Verb
	app      string
	copy     string // ID of the affected copy, such as web/2; empty: all copies
	revision uint64
}

// shouldPauseTimeout reports whether the default timeout is paused. It is paused while a copy is stopping or sends its last
// writes to its mirror, and while a restarted job is running or waiting to retry.
func (a controlAction) shouldPauseTimeout(st AppStatus) bool {
	awaitsRun := a.verb == Restart && (st.Kind == intent.KindOnce || st.Kind == intent.KindSchedule)
	return anyCopyInState(st, topology.CopyStopping) || a.finalMirrorSyncReason(st) != "" ||
		awaitsRun && anyCopyInState(st, topology.CopyRunning, topology.CopyBackoff)
}

// judgeCompletion checks whether the stop, start or restart has taken effect.
func (a controlAction) judgeCompletion(_ context.Context, list []AppStatus) progressVerdict {
	if len(list) == 0 {
		return verdictForDeletedApp(a.app)
	}
	st := list[0]
	if a.verb != Stop {
		return a.judgeStart(st)
	}

	v := judgeStop(st, a.copy)
	if wait := a.finalMirrorSyncReason(st); v.done && v.shortfall == nil && wait != "" {
		return progressVerdict{waitReason: wait}
	}
	return v
}

// judgeStart checks whether the copies of a start or restart are ready, and have stayed so.
func (a controlAction) judgeStart(st AppStatus) progressVerdict {
	// The app's rollout may be on hold after a failure. Starting the app or restarting one copy leaves it on hold. Keep
	// waiting for the copies anyway: they can become ready if the cause has been fixed.
	held := st.State == topology.AppHeld
	unplaced := len(st.Copies) == 0 || slices.ContainsFunc(st.Copies, func(cp CopyStatus) bool { return cp.Host == "" || cp.NoPlace != "" })
	switch {
	case st.Kind == intent.KindSchedule && !slices.ContainsFunc(st.Copies, func(cp CopyStatus) bool { return cp.Host == "" && cp.Version == st.Version }):
		return a.judgeJob(st) // a held job runs its former version
	case held && (a.verb == Restart && a.copy == "" || unplaced):
		return rolloutOnHoldVerdict(st)
	case troubles.IsJob(st):
		return a.judgeJob(st)
	case st.State == topology.AppStopped:
		return stoppedVerdict(st, st.App)
	}
	if err := a.startFailure(st); err != nil { // fail only if the failure persists, because it may predate the request
		return progressVerdict{done: true, stableFor: outcomeDelay, shortfall: err, waitReason: statustext.NotSteady(st)}
	}

	copies := slices.DeleteFunc(slices.Clone(st.Copies), func(cp CopyStatus) bool { return a.copy != "" && cp.ID != a.copy })
	var v progressVerdict
	if a.copy == "" && !held {
		v = judgeAppConverged(st)
	} else {
		v = a.judgeEachCopy(st, copies)
	}
	if i := slices.IndexFunc(copies, func(cp CopyStatus) bool { return cp.Settling }); i >= 0 && v.done {
		return progressVerdict{waitReason: copies[i].ID + " on " + copies[i].Host + " must stay ready for update.healthy_for", watching: true}
	}
	return v
}

// judgeEachCopy checks whether the given copies are ready or done, whatever the state of their app.
func (a controlAction) judgeEachCopy(st AppStatus, copies []CopyStatus) progressVerdict {
	if len(copies) == 0 {
		return failedVerdict(OutcomeSuperseded, st, "%s was removed meanwhile (ganglion status %s)", a.copy, st.App)
	}
	for _, cp := range copies {
		switch {
		case cp.Stop != "":
			return stoppedVerdict(st, cp.ID)
		case cp.NoPlace != "":
			return failedVerdict(OutcomeNoPlace, st, "%s; the copy starts once it is placed", statustext.WhyCopyIsUnplaced(cp, nil))
		case cp.GaveUp:
			return failedVerdict(OutcomeFailed, st, "%s", statustext.Copy(cp))
		case !cp.Ready && !cp.Done:
			return progressVerdict{waitReason: statustext.Copy(cp)}
		}
	}
	return progressVerdict{done: a.verb != Restart || st.State != topology.AppRolling, waitReason: statustext.NotSteady(st)}
}

func stoppedVerdict(st AppStatus, target string) progressVerdict {
	return failedVerdict(OutcomeStopped, st, "%s is stopped; to run it: %s", target, phrase.FormatCommand("start", target))
}

// finalMirrorSyncReason returns a progress line while a stopped copy still sends its last writes to its mirror, or else
// "".
func (a controlAction) finalMirrorSyncReason(st AppStatus) string {
	for _, d := range st.Data {
		if a.verb == Stop && (a.copy == "" || d.Copy == a.copy) && d.Mirror != nil && d.Mirror.LastRound {
			return d.Copy + ": its mirror gets the last writes"
		}
	}
	return ""
}

func rolloutOnHoldVerdict(st AppStatus) progressVerdict {
	return failedVerdict(OutcomeHeld, st, "%s is held: %s", st.App, statustext.WhyRolloutHalted(st))
}

// startFailure returns an error if a copy that was to start has failed.
func (a controlAction) startFailure(st AppStatus) error {
	// While several copies are replaced one by one, a failed copy may just be awaiting its turn.
	mayAwaitTurn := a.copy == "" && len(st.Copies) > 1 && (a.verb == Restart || st.State == topology.AppRolling)

	for _, cp := range st.Copies {
		switch {
		case cp.Retrying || a.copy != "" && cp.ID != a.copy:
		case st.State == topology.AppHeld && (cp.State == topology.CopyFailed || cp.State == topology.CopyBackoff):
			return rolloutOnHoldVerdict(st).fail
		case cp.State == topology.CopyFailed && !mayAwaitTurn:
			return failedVerdict(OutcomeFailed, st, "%s cannot run: %s", a.app, statustext.Copy(cp)).fail
		}
	}
	return nil
}

// judgeJob checks whether a started or restarted job has ended, or a schedule is active.
func (a controlAction) judgeJob(st AppStatus) progressVerdict {
	switch {
	case a.verb == Restart && st.Last != nil && st.Last.Index > a.revision:
		return a.judgeRun(st)
	case a.verb == Restart && st.State == topology.AppStopped:
		return failedVerdict(OutcomeStopped, st, "%s is stopped; its run begins after ganglion start %s", st.App, st.App)
	case a.verb == Restart && st.Kind == intent.KindSchedule:
		return a.judgeRun(st)
	case st.Kind == intent.KindSchedule:
		return progressVerdict{done: isScheduleActive(st) || st.AwaitedJob != "", waitReason: statustext.NotSteady(st)}
	case st.State == topology.AppDegraded:
		return failedVerdict(OutcomeFailed, st, "%s has failed: %s", st.App, textfile.OneLine(st.Why))
	}
	return judgeAppConverged(st)
}

// judgeAppConverged checks whether an app is as declared. Unplaced copies do not count: they must
// not fail a restart of the others.
func judgeAppConverged(st AppStatus) progressVerdict {
	if v := judgePlacedCopies(st.Version, st); v.done {
		v.waitReason = statustext.NotSteady(st)
		return v.toleratingUnplacedCopies(map[string]string{st.App: st.Version}, []AppStatus{st})
	}
	if st.State == topology.AppSteady && len(st.Copies) == 0 && st.Kind == intent.KindPerHost {
		return judgeAppWithoutCopies(st)
	}
	return progressVerdict{done: st.State == topology.AppSteady, waitReason: statustext.NotSteady(st), watching: statustext.IsOnlyWatched(st)}
}

// judgeRun checks the outcome of the run that a restart of a job began.
func (a controlAction) judgeRun(st AppStatus) progressVerdict {
	last := st.Last
	switch {
	case last == nil || last.Index <= a.revision:
		wait := fmt.Sprintf("the run of %s is under way", st.App)
		if len(st.Copies) > 0 {
			wait += ": " + statustext.Copy(st.Copies[0])
		}
		return progressVerdict{waitReason: wait}
	case last.Outcome != topology.RunDone:
		return failedVerdict(OutcomeFailed, st, "its run has %s: %s", outcomeVerb(last.Outcome), cmp.Or(textfile.OneLine(last.Why), "-"))
	}
	return progressVerdict{done: true, result: Result{Run: last}}
}

func outcomeVerb(o topology.RunOutcome) string {
	if o == topology.RunFailed {
		return "failed"
	}
	return "been " + string(o)
}
