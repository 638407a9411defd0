package client

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
	"github.com/ganglion-mesh/ganglion/internal/troubles/statustext"
)

// judgeRollout judges whether all apps run at the versions that were committed. It fails at the
// first app that can no longer reach its version.
func judgeRollout(versions map[string]string, list []AppStatus) progressVerdict {
	byName := map[string]AppStatus{}
	for _, st := range list {
		byName[st.App] = st
	}
	var missing, fetching []string
	var marks strings.Builder
	var all progressVerdict

	for _, app := range slices.Sorted(maps.Keys(versions)) {
		st, ok := byName[app]
		if !ok {
			return verdictForDeletedApp(app)
		}

		v := judgeAppRollout(versions[app], st).requireRolePortBackends(st)
		if job := st.AwaitedJob; v.fail != nil && st.Version == versions[app] && versions[job] != "" {
			// This app is blocked by a job in the same deployment. Let the check of that job report the failure, since it
			// knows the cause.
			v = progressVerdict{waitReason: statustext.NotSteady(st)}
		}
		if v.fail != nil {
			return v.withBlockedApps(app, list)
		}

		if !v.done {
			all.watching = v.watching && (all.watching || len(missing) == 0)
			missing = append(missing, v.waitReason)
			fetching = append(fetching, fetchProgressLines(st)...)
			marks.WriteString(app + v.progressFingerprint)
		}
		all.stableFor = max(all.stableFor, v.stableFor)
		if all.shortfall == nil {
			all.shortfall = v.shortfall
		}
		if all.onTimeout == nil {
			all.onTimeout = v.onTimeout
		}
		if all.note == "" {
			all.note = v.note
		}
	}

	all.done, all.waitReason, all.progressFingerprint = len(missing) == 0, strings.Join(missing, "\n"), marks.String()
	if len(fetching) > maxDetailLines {
		fetching = append(fetching[:maxDetailLines-1], fmt.Sprintf("\n  and %d more", len(fetching)-maxDetailLines+1))
	}
	all.details = strings.Join(fetching, "")
	return all
}

// requireRolePortBackends treats a rollout as unfinished while a role-specific port has no backend. An example is a database
// whose copies are all ready but have not elected a primary yet.
func (v progressVerdict) requireRolePortBackends(st AppStatus) progressVerdict {
	ports := st.UnselectedPorts()
	if !v.done || v.shortfall != nil || len(ports) == 0 {
		return v
	}
	return progressVerdict{progressFingerprint: "unselected", waitReason: fmt.Sprintf("%s runs, but no copy passes the check that selects %s %s (%s)",
		st.App, phrase.Plural(len(ports), "port", "ports"), phrase.List(ports), phrase.FormatCommand("logs", st.App))}
}

// maxDetailLines is the most lines of details in a progress message.
const maxDetailLines = 8

// fetchProgressLines returns a progress line for each copy whose host is downloading or unpacking its package. That includes
// copies that still run the old version in the meantime.
func fetchProgressLines(st AppStatus) (lines []string) {
	for _, cp := range st.Copies {
		if cp.Why != "" && (cp.State == topology.CopyFetching || cp.Ready && cp.Version != st.Version) {
			lines = append(lines, fmt.Sprintf("\n  %s on %s: %s", cp.ID, cp.Host, textfile.OneLine(cp.Why)))
		}
	}
	return lines
}

// withBlockedApps extends the error of a failed job by the apps whose rollouts wait for that job.
func (v progressVerdict) withBlockedApps(job string, list []AppStatus) progressVerdict {
	var held []string
	for _, st := range list {
		if st.AwaitedJob == job {
			held = append(held, st.App)
		}
	}
	if e, ok := errors.AsType[*ChangeError](v.fail); ok && len(held) > 0 {
		e.err = fmt.Errorf("%w; held until it succeeds: %s", e.err, strings.Join(held, ", "))
	}
	return v
}

func judgeAppRollout(version string, st AppStatus) progressVerdict {
	switch {
	case st.Version != version:
		return judgeVersionMismatch(version, st)
	case st.State == topology.AppSteady && len(st.Copies) == 0 && !troubles.IsJob(st):
		return judgeAppWithoutCopies(st)
	case st.State == topology.AppSteady, st.Kind == intent.KindSchedule && isScheduleActive(st) && st.AwaitedJob == "":
		return progressVerdict{done: true}
	case st.Kind == intent.KindOnce && st.State == topology.AppDegraded:
		return jobFailedVerdict(st, textfile.OneLine(st.Why))
	case st.ChangedData != "":
		return failedVerdict(OutcomeHeld, st, "%s is held: %s", st.App, statustext.WhyRolloutHalted(st))
	case st.State == topology.AppHeld:
		return failedVerdict(OutcomeHeld, st, "%s is held: %s; fix the cause and apply again", st.App, statustext.WhyRolloutHalted(st))
	case st.Migrated:
		return verdictForFailedRollback(st)
	case st.AwaitsData:
		return failedVerdict(OutcomeStopped, st, "%s is stopped: %s", st.App, textfile.OneLine(st.Why))
	case st.State == topology.AppStopped:
		return failedVerdict(OutcomeStopped, st, "%s is stopped: it was declared, but runs only after ganglion start %s, or apply --start", st.App, st.App)
	case st.AwaitedJob != "":
		return progressVerdict{waitReason: st.App + ": " + textfile.OneLine(st.Why)}
	}

	if v := judgePlacedCopies(version, st); v.done {
		return v
	}

	// While the leader is still evaluating the new version, it handles failed copies itself, for example by rolling back.
	// Otherwise a failed copy ends the wait.
	if !st.Rollout.IsDeployingNewVersion() {
		for _, cp := range st.Copies {
			if cp.State != topology.CopyFailed || cp.Retrying || cp.Version != version {
				continue
			}
			if st.Kind == intent.KindOnce { // the leader has yet to record the end of the run
				return jobFailedVerdict(st, statustext.Copy(cp))
			}
			return failedVerdict(OutcomeFailed, st, "%s cannot run: %s", st.App, statustext.Copy(cp))
		}
	}

	v := progressVerdict{waitReason: statustext.NotSteady(st), progressFingerprint: rolloutProgressFingerprint(version, st)}
	v.watching = statustext.IsOnlyWatched(st)
	if i := slices.IndexFunc(st.Copies, func(cp CopyStatus) bool { return cp.SlowStart }); i >= 0 {
		v.progressFingerprint += " slow" // count this as progress, so that a slow starter gets a fresh timeout
		v.note = fmt.Sprintf("%s has not passed its checks yet; it may be migrating data, so it runs on, and the update ends by itself once they pass",
			st.Copies[i].ID)
	}
	return v
}

// judgeAppWithoutCopies judges a steady app that has no copy. That is a success only if the app asks for none.
func judgeAppWithoutCopies(st AppStatus) progressVerdict {
	if st.Kind != intent.KindPerHost {
		return judgeStop(st, "")
	}
	err := failedVerdict(OutcomeNoPlace, st, "%s has no copy, because no host takes one; compare its place block with ganglion hosts -o wide", st.App).fail
	return progressVerdict{done: true, stableFor: unplacedGrace, shortfall: err}
}

func jobFailedVerdict(st AppStatus, why string) progressVerdict {
	return failedVerdict(OutcomeFailed, st, "%s has failed: %s; fix the cause and apply again", st.App, why)
}

// judgeVersionMismatch judges an app that has another version than the one applied: it
// was rolled back, or somebody else changed it.
func judgeVersionMismatch(version string, st AppStatus) progressVerdict {
	r := st.Rollout
	if r.Failed != version {
		return failedVerdict(OutcomeSuperseded, st, "%s was changed by another apply meanwhile: it is now version %s, not %s", st.App, st.Version, version)
	}

	back := fmt.Sprintf("%s is rolled back to version %s: %s", st.App, st.Version, textfile.OneLine(r.Reason))
	var v progressVerdict
	switch {
	case st.Migrated:
		v = verdictForFailedRollback(st)
	case r.Outcome == "":
		v = progressVerdict{waitReason: back + "; " + statustext.NotSteady(st), progressFingerprint: rolloutProgressFingerprint(st.Version, st)}
	case r.Outcome == topology.OutcomeRolledBack:
		runs := statustext.SuccessPhraseForKind(st.Kind)
		if st.Ready < st.Want {
			runs = fmt.Sprintf("runs, with %d of %d ready", st.Ready, st.Want)
		}
		v = failedVerdict(OutcomeRolledBack, st, "%s was rolled back to version %s, which %s: %s%s",
			st.App, st.Version, runs, textfile.OneLine(r.Reason), notRolledBackAppsSuffix(st))
	default:
		v = failedVerdict(OutcomeHeld, st, "%s goes back to version %s, and that does not work either: %s", st.App, st.Version, statustext.WhyRolloutHalted(st))
	}

	// Always set the rollback note, so that the output is the same even if the rollback began and ended between two reads.
	v.note = back
	return v
}

// verdictForFailedRollback reports that an app still fails after a rollback. The likely cause is that the newer version has
// already migrated its data.
func verdictForFailedRollback(st AppStatus) progressVerdict {
	return failedVerdict(OutcomeHeld, st, "%s does not work after its rollback: %s%s", st.App, statustext.WhyRolloutHalted(st), notRolledBackAppsSuffix(st))
}

// notRolledBackAppsSuffix returns extra text for a rollback message, or "" if none is needed. An automatic rollback can
// leave the project's other apps on their new versions. The text names them, and says how to roll them back too.
func notRolledBackAppsSuffix(st AppStatus) string {
	if len(st.Ahead) == 0 {
		return ""
	}
	return "; " + textfile.OneLine(state.DescribeAppsNotRolledBack(st.Ahead)+"; "+phrase.FormatCommand("rollback", st.Set+"/")+" takes them back")
}

// rolloutProgressFingerprint returns a string that changes whenever the rollout makes progress.
func rolloutProgressFingerprint(version string, st AppStatus) string {
	updated, ready := 0, 0
	for _, cp := range st.Copies {
		if cp.Version == version {
			updated++
			if cp.Ready || cp.Done {
				ready++
			}
		}
	}
	return fmt.Sprint(st.Version, st.Rollout.Phase, len(st.Copies), updated, ready)
}

// isScheduleActive reports whether a schedule is active. The outcomes of its runs do not matter.
func isScheduleActive(st AppStatus) bool {
	return st.State != topology.AppPending && st.State != topology.AppStopped
}

// unplacedGrace is how long all copies of an app must be unplaced before a wait ends for
// that reason. Hosts that have just started need a moment to report.
const unplacedGrace = 3 * time.Second

// judgePlacedCopies ends the wait for an app that cannot be scheduled in full. If some copies run, it waits until they are
// updated and ready. An unscheduled copy is then an error, unless it has lost its host or is waiting for a specific one. If
// none runs, the wait fails after unplacedGrace.
func judgePlacedCopies(version string, st AppStatus) (v progressVerdict) {
	unplaced := statustext.Unplaced(st)
	if len(unplaced) == 0 {
		return progressVerdict{}
	}

	runs := false
	for _, cp := range st.Copies {
		if cp.NoPlace != "" || cp.State == topology.CopyStopped {
			continue
		}
		if runs = true; !cp.Ready || cp.Version != version {
			return progressVerdict{}
		}
	}

	switch {
	case !runs:
		v.stableFor = unplacedGrace
	case st.Rollout.Outcome == "":
		return progressVerdict{}
	}

	for _, cp := range unplaced {
		if !runs || cp.WaitsFor == "" && !cp.HadPlace {
			v.shortfall = noPlaceError(st)
			break
		}
	}
	v.done = true
	return v
}

func noPlaceError(st AppStatus) error {
	return failedVerdict(OutcomeNoPlace, st, "%s", statustext.Placement(st, nil)).fail
}

// toleratingUnplacedCopies drops the error about copies without a place, unless one of the apps in versions has no other copy.
func (v progressVerdict) toleratingUnplacedCopies(versions map[string]string, list []AppStatus) progressVerdict {
	if e, ok := errors.AsType[*ChangeError](v.shortfall); !ok || len(statustext.Unplaced(e.App)) == 0 {
		return v
	}
	v.shortfall = nil
	for _, st := range list {
		if versions[st.App] != "" && st.Kind != intent.KindSchedule && statustext.NonePlaced(st) {
			v.shortfall = noPlaceError(st)
		}
	}
	return v
}
