package troubles

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
)

// Failure identifies a failed version of an app.
type Failure struct {
	App, Version string
	Copy         string // the copy that failed first; empty: not known
	Reason       string
}

// FailureOf returns the app's failed version, whose rollout was halted or rolled back, and reports whether there is one.
func FailureOf(st topology.AppStatus) (Failure, bool) {
	f := Failure{App: st.App, Version: st.Rollout.Failed, Copy: st.FailedCopy, Reason: st.Rollout.Reason}
	if st.State == topology.AppHeld {
		f.Version = cmp.Or(f.Version, st.Version)
	}
	return f, f.Version != "" && f.Reason != "" && st.State != topology.AppStopped && !st.Rollout.Dismissed
}

// IsJob reports whether an app runs to completion.
func IsJob(st topology.AppStatus) bool {
	return st.Kind == intent.KindSchedule || st.Kind == intent.KindOnce
}

// troubleLevelFromCopies returns the trouble level of an app, judged only by its copies. It is Well for an app that runs as
// declared, or is being rolled out without a problem.
func troubleLevelFromCopies(st topology.AppStatus) Level {
	switch st.State {
	case topology.AppSteady, topology.AppStopped:
		return Well
	case topology.AppPending, topology.AppRolling:
		failed := st.Rollout.Failed != "" && !st.Rollout.Dismissed
		if !failed && st.Rollout.Waits == 0 && !slices.ContainsFunc(st.Copies, Stuck) && !slices.ContainsFunc(st.Copies, startsSlowly) {
			return Well
		}
	}
	if st.Ready == 0 && st.Want > 0 && !IsJob(st) && !presumablyServes(st) {
		return Critical
	}
	return Warning
}

// Stuck reports whether a copy is failing or has no host, as opposed to starting.
func Stuck(c topology.CopyStatus) bool {
	return c.NoPlace != "" || c.State == topology.CopyBackoff || c.State == topology.CopyFailed || c.State == topology.CopyLost
}

// presumablyServes reports whether the app has a copy whose host runs but does not report.
func presumablyServes(st topology.AppStatus) bool {
	return slices.ContainsFunc(st.Copies, func(c topology.CopyStatus) bool { return c.Presumed })
}

func startsSlowly(c topology.CopyStatus) bool { return c.SlowStart }

// findCopyTroubles reports an app whose rollout has failed or that lacks ready copies. If another app that it depends on is
// down, the findings name that app as the likely cause.
func (f troubleFinder) findCopyTroubles(st topology.AppStatus) []finding {
	all := f.withMissingData(st, f.findRolloutAndCopyFailures(st))
	for i, t := range all {
		if t.kind != RolledBack {
			all[i] = f.withDependencyCause(st, t)
		}
	}
	return all
}

// findRolloutAndCopyFailures reports an app whose rollout has failed or that lacks ready copies. It does not look at the app's
// dependencies. The worst finding comes last.
func (f troubleFinder) findRolloutAndCopyFailures(st topology.AppStatus) (out []finding) {
	failure, failed := FailureOf(st)
	if failed && st.State == topology.AppHeld && DataOf(st, failure.Copy).Missing {
		return []finding{f.describeHaltForMissingData(st, failure)}
	}
	if failed && st.ChangedData != "" {
		t := f.describeFailedVersion(st, failure)
		t.kind, t.remedy, t.why = DataChanged, nil, phrase.JoinSentences(t.why, phrase.FormatAsSentence(st.ChangedData))
		return []finding{t}
	}
	if failed {
		out = append(out, f.describeFailedVersion(st, failure))
	}
	level := troubleLevelFromCopies(st)
	if level != Well && (!failed || st.State == topology.AppDegraded || out[0].kind == RolledBack) {
		out = append(out, f.describeAppLackingCopies(st))
	}
	if last := len(out) - 1; level == Critical && out[last].kind != AppDown {
		t := &out[last]
		t.why, t.remedy = phrase.JoinSentences(t.renderForUser(f.now).Text, t.why), t.effectiveRemedy()
		t.kind = AppDown
	}
	return out
}

// describeHaltForMissingData returns the finding for a rollout that a copy without its data has halted. It does not name the
// version, because no other version would work either.
func (f troubleFinder) describeHaltForMissingData(st topology.AppStatus, failure Failure) finding {
	t := finding{kind: AppShort, app: st.App, copy: failure.Copy, version: failure.Version, detail: readyCountText(st)}
	if troubleLevelFromCopies(st) == Critical {
		t.kind = AppDown
	}

	// The reason has the whole path, and then the remedies that the copy's host knows of.
	reason, _, _ := strings.Cut(failure.Reason, ";")
	t.why, t.remedy = phrase.FormatAsSentence(reason), f.remedyForMissingData(st, DataOf(st, failure.Copy))
	return t
}

// describeFailedVersion returns the finding for a failed version whose rollout is halted, is being rolled back, or was
// rolled back.
func (f troubleFinder) describeFailedVersion(st topology.AppStatus, failure Failure) finding {
	t := finding{
		kind: RollingBack, app: st.App, version: failure.Version,
		why: phrase.FormatAsSentence(failure.Reason), output: f.input.Outputs[failure],
	}
	// A rollback removes the failed copy, or gives its name to a copy of the good version.
	if st.State == topology.AppHeld || slices.ContainsFunc(st.Copies, func(c topology.CopyStatus) bool { return c.ID == failure.Copy && c.Version == failure.Version }) {
		t.copy = failure.Copy
	}

	switch {
	case st.State == topology.AppHeld:
		t.kind, t.detail = VersionHeld, readyCountText(st)
		if to := st.Rollout.From; to != "" && to != st.Version && st.NoRollback == "" {
			t.remedy = newRemedy("Fix it and apply it again, or go back:", "rollback", st.App)
			t.remedy.action = &Action{
				Label: "Roll back", Question: "Roll " + st.App + " back to version " + to + "?",
				Path: AppActionURLPath(st.App, "rollback"), Body: api.RollbackRequest{To: to},
			}
		}
	case st.Rollout.Outcome != "":
		t.kind, t.detail = RolledBack, st.Version
		t.remedy = t.effectiveRemedy()
		t.remedy.action = actionOfCommand("dismiss", st.App)
	}
	if len(st.Ahead) > 0 {
		t.why = phrase.JoinSentences(t.why, phrase.FormatAsSentence(state.DescribeAppsNotRolledBack(st.Ahead)))
	}
	return t
}

func readyCountText(st topology.AppStatus) string {
	return fmt.Sprintf("%d of %s %s ready", st.Ready, phrase.Count(st.Want, "copy", "copies"), phrase.Plural(cmp.Or(st.Ready, st.Want), "is", "are"))
}

// describeAppLackingCopies describes an app that lacks ready copies, or a job whose run failed.
func (f troubleFinder) describeAppLackingCopies(st topology.AppStatus) finding {
	t := finding{kind: AppAstray, app: st.App, version: st.Version, detail: readyCountText(st), why: phrase.FormatAsSentence(st.Why)}
	if st.AwaitedJob != "" {
		t.suspects = []resourceRef{{app: st.AwaitedJob}}
	}

	if i := slices.IndexFunc(st.Copies, startsSlowly); i >= 0 {
		c := st.Copies[i]
		t.kind, t.copy, t.why = SlowStart, c.ID, phrase.FormatAsSentence(state.FormatCopyProblem(c.ID, c.Host, cmp.Or(c.Why, "not ready yet")))
		return t
	}

	switch {
	case st.State == topology.AppHeld && st.AwaitedJob != "" && st.FailedRuns == 0 && st.Skipped == 0:
		if t.kind, t.names = VersionWaits, []string{st.AwaitedJob}; st.Kind == intent.KindSchedule {
			t.detail = "no run uses that version yet"
		}
		if slices.ContainsFunc(f.input.Apps, func(job topology.AppStatus) bool { return job.App == st.AwaitedJob && job.State == topology.AppStopped }) {
			t.remedy = newRemedy("Start the job:", "start", st.AwaitedJob)
		}
		return t
	case st.Skipped > 0:
		t.kind = JobHangs
		return t
	case IsJob(st):
		t.kind, t.suspects = JobFails, append(t.suspects, resourceRef{app: st.App})
	case troubleLevelFromCopies(st) == Critical:
		t.kind = AppDown
	case st.Ready == 0 && presumablyServes(st):
		t.kind = AppUnknown
	case st.Ready < st.Want:
		t.kind = AppShort
	}

	// The first stuck copy, or else the first unready one, supplies the reason and the remedy.
	i := slices.IndexFunc(st.Copies, Stuck)
	if i < 0 {
		i = slices.IndexFunc(st.Copies, func(c topology.CopyStatus) bool { return !c.Ready && c.State != topology.CopyStopped })
	}
	if i < 0 {
		return t
	}

	c := st.Copies[i]
	t.copy, t.remedy, t.suspects = c.ID, f.copyRemedy(st, c), append(t.suspects, hostRefs(c.Host, c.WaitsFor)...)
	if f.recoveryRemedy(st, c) != nil { // the trouble advises the least harmful one, and status lists all
		c.Why = strings.TrimSuffix(c.Why, c.Remedies)
	}
	if !IsJob(st) {
		t.why = state.FormatCopyProblem(c.ID, c.Host, strings.TrimSuffix(cmp.Or(c.Why, c.NoPlace, "not ready yet"), ".")) + "."
	}
	if st.Migrated {
		t.why = phrase.JoinSentences(t.why, phrase.FormatAsSentence(st.Why))
		t.remedy = newRemedy("If it refuses the data of the newer version, go forward to that:", "rollback", st.App, "--to", st.Rollout.Failed)
	}
	if c.HostNote != "" && c.State != topology.CopyLost {
		t.why = phrase.JoinSentences(t.why, phrase.FormatAsSentence("Host "+c.Host+": "+c.HostNote))
	}
	return t
}

// findPortsWithoutBackend finds ports that have no backend, such as the "primary" port of a database without a primary. Such a
// port routes only to copies that pass a health check (Check.Selects), and no ready copy does.
func (f troubleFinder) findPortsWithoutBackend(st topology.AppStatus) []finding {
	ports := st.UnselectedPorts()
	if len(ports) == 0 {
		return nil
	}
	t := finding{
		kind: NoneSelected, app: st.App, names: ports, since: st.Service.UnselectedSince,
		why: "Connections are refused until a ready copy passes the check that selects.",
	}
	for _, c := range st.Copies {
		if !c.Ready || c.State == topology.CopyLost {
			t.suspects = append(t.suspects, hostRefs(c.Host, c.WaitsFor)...)
		}
	}
	return []finding{f.withDependencyCause(st, t)}
}

// findCrashLoops finds copies that crash repeatedly after their rollout has finished. Crashes during a rollout are reported
// as a failed version instead.
func (f troubleFinder) findCrashLoops(st topology.AppStatus) []finding {
	if IsJob(st) || st.State != topology.AppSteady && st.State != topology.AppDegraded {
		return nil
	}

	t := finding{kind: Crashes, app: st.App, suspects: []resourceRef{{app: st.App}}}
	for _, c := range st.Copies {
		if c.Crashes == 0 || c.State == topology.CopyStopped || c.State == topology.CopyLost {
			continue
		}
		if t.names = append(t.names, c.ID); t.copy == "" {
			t.copy, t.remedy = c.ID, remedyForExitedCopy(st.App, c)
			t.why = fmt.Sprintf("%s on %s was restarted at least %d times within 20 minutes.", c.ID, c.Host, c.Crashes)
		}
	}

	if t.copy == "" {
		return nil
	}
	return []finding{t}
}

// findQuorumOnOneHost reports a clustered app that would lose its quorum if one host failed, because too many of its copies
// run there.
func (f troubleFinder) findQuorumOnOneHost(st topology.AppStatus) []finding {
	q := st.Quorum
	if q == nil || q.Crowded == "" || st.State != topology.AppSteady {
		return nil
	}
	t := finding{
		kind: QuorumOnOneHost, app: st.App, copy: q.Crowded, names: []string{q.CrowdedHost}, detail: q.Spare,
		why: fmt.Sprintf("The other hosts have fewer than min_ready = %d of its copies.", q.MinReady),
	}
	if q.Spare == "" {
		t.remedy = newRemedy("No other host takes a copy. Undrain one, or add one:", "add", "NEW-HOST")
	}
	return []finding{t}
}

// keepsFailingFrom is the number of consecutive failed runs that makes a job's trouble critical. Each of those runs has
// already used up its retries.
const keepsFailingFrom = 2

// findFailingJob finds a scheduled job whose last runs have all failed.
func (f troubleFinder) findFailingJob(st topology.AppStatus) []finding {
	if st.Kind != intent.KindSchedule || st.FailedRuns < keepsFailingFrom || st.Last == nil {
		return nil
	}
	t := finding{
		kind: JobKeepsFailing, app: st.App, detail: fmt.Sprint(st.FailedRuns),
		why: phrase.FormatAsSentence(st.Last.Why), suspects: hostRefs(st.Last.Host),
	}
	return []finding{f.withDependencyCause(st, t)}
}

// findStopsByReflexes reports the copies that a reflex has stopped, because only a person starts them again. The stop of a new
// version is reported as a failed rollout.
func findStopsByReflexes(st topology.AppStatus) []finding {
	t := finding{kind: StoppedByReflex, app: st.App}
	for _, c := range st.Copies {
		if c.StoppedBy != "" && c.ID != st.FailedCopy {
			t.names = append(t.names, c.ID)
			t.why = cmp.Or(t.why, c.ID+" was stopped by reflex "+c.StoppedBy+".")
		}
	}
	if t.names == nil {
		return nil
	}
	return []finding{t}
}

// findLowSeverityIssues finds the low-severity issues of an app. It checks for a stopped dependency, recent restarts and lost writes.
// It also checks whether all copies run on the same host.
func (f troubleFinder) findLowSeverityIssues(st topology.AppStatus) (out []finding) {
	if troubleLevelFromCopies(st) == Well {
		// report only a stopped dependency; a failed one is reported separately
		if text, last := f.followDependencies(st); text != "" && troubleLevelFromCopies(last) == Well {
			out = append(out, f.withDependencyCause(st, finding{kind: NeedsStopped, app: st.App}))
		}
		out = append(out, f.findRestarts(st)...)
	}
	out = append(out, findStopsByReflexes(st)...)
	for _, d := range st.Data {
		if d.Loss != "" {
			out = append(out, describeLostWrites(st.App, d))
		}
	}
	if st.NewMountHome != "" {
		out = append(out, finding{
			kind: MountHome, app: st.App, names: []string{st.NewMountHome},
			why: "A drain does not move them, and they wait for a host that is lost.",
		})
	}
	if st.ExposedTo != "" {
		out = append(out, finding{
			kind: ExposedToWorker, app: st.App, names: []string{st.ExposedTo},
			why: "The app was declared before it had to allow workers. Root of a worker can read what its copies get.",
		})
	}
	if st.OneHost != "" {
		out = append(out, finding{
			kind: OneHost, app: st.App, names: []string{st.OneHost},
			why: "The app is down for a while if that host fails, and other hosts have room.",
		})
	}
	return out
}

// findKeptOpen finds the parts of an app that an upgrade has left open to all clients.
func findKeptOpen(st topology.AppStatus) (out []finding) {
	const why = "That was the default before release 0.7."
	if ports := st.KeptOpen.Ports; len(ports) > 0 {
		out = append(out, finding{kind: PortOpen, app: st.App, names: ports, why: why})
	}
	if routes := st.KeptOpen.Routes; len(routes) > 0 {
		out = append(out, finding{kind: RouteOpen, app: st.App, names: routes, why: why})
	}
	if st.KeptHostNetwork {
		out = append(out, finding{kind: ImageOnHostNetwork, app: st.App, why: why})
	}
	return out
}

// findRestarts finds the copies of an app that exited recently and run again.
func (f troubleFinder) findRestarts(st topology.AppStatus) []finding {
	var last Restart
	times, t := 0, finding{kind: Restarted, app: st.App}
	for _, c := range st.Copies {
		recent := f.input.Past.restartsOfCopySince(c.ID, f.now.Add(-recentWindow))
		if len(recent) == 0 || IsJob(st) {
			continue
		}
		t.names, times = append(t.names, c.ID), times+len(recent)
		if r := recent[len(recent)-1]; r.At.After(last.At) {
			last, t.copy, t.why, t.remedy = r, c.ID, r.Exit, remedyForExitedCopy(st.App, c)
		}
	}

	if times == 0 {
		return nil
	}
	if times > len(t.names) {
		t.detail = fmt.Sprintf(", %d times", times)
	}
	return []finding{t}
}

// findConnectionLimits collects the warnings in AppStatus.Notes, which say that connections to an app may fail. Apps with
// the same warning share one finding.
func (f troubleFinder) findConnectionLimits() (out []finding) {
	byNote := map[string][]string{}
	for _, st := range f.input.Apps {
		for _, note := range st.Notes {
			byNote[note] = append(byNote[note], st.App)
		}
	}
	for _, note := range slices.Sorted(maps.Keys(byNote)) {
		out = append(out, finding{kind: Connections, app: byNote[note][0], names: byNote[note], why: note + "."})
	}
	return out
}
