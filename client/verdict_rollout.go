package client

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/front/statustext"
	"github.com/ganglion-mesh/ganglion/internal/phrase"
	"github.com/ganglion-mesh/ganglion/internal/textfile"
)

// applied judges whether all apps run at the versions that were committed. It fails at the
// first app that can no longer reach its version.
func applied(versions map[string]string, list []AppStatus) verdict {
	byName := map[string]AppStatus{}
	for _, st := range list {
		byName[st.App] = st
	}
	var missing, fetching []string
	var marks strings.Builder
	var all verdict
	for _, app := range slices.Sorted(maps.Keys(versions)) {
		st, ok := byName[app]
		if !ok {
			return deleted(app)
		}
		v := appliedApp(versions[app], st).onceSelected(st)
		if job := st.AwaitedJob; v.fail != nil && st.Version == versions[app] && versions[job] != "" {
			v = verdict{wait: statustext.NotSteady(st)} // the job's own verdict has the cause
		}
		if v.fail != nil {
			return v.withHeld(app, list)
		}
		if !v.done {
			missing = append(missing, v.wait)
			fetching = append(fetching, awaitingPackage(st)...)
			marks.WriteString(app + v.mark)
		}
		all.stableFor = max(all.stableFor, v.stableFor)
		if all.shortfall == nil {
			all.shortfall = v.shortfall
		}
		if all.note == "" {
			all.note = v.note
		}
	}
	all.done, all.wait, all.mark = len(missing) == 0, strings.Join(missing, "\n"), marks.String()
	if len(fetching) > maxDetails {
		fetching = append(fetching[:maxDetails-1], fmt.Sprintf("\n  and %d more", len(fetching)-maxDetails+1))
	}
	all.details = strings.Join(fetching, "")
	return all
}

// onceSelected withholds success while a port of the app has no selected copy.
func (v verdict) onceSelected(st AppStatus) verdict {
	ports := st.UnselectedPorts()
	if !v.done || v.shortfall != nil || len(ports) == 0 {
		return v
	}
	return verdict{mark: "unselected", wait: fmt.Sprintf("%s runs, but no copy passes the check that selects %s %s (%s)",
		st.App, phrase.Plural(len(ports), "port", "ports"), phrase.List(ports), phrase.Command("logs", st.App))}
}

// maxDetails is how many lines of details the progress has.
const maxDetails = 8

// awaitingPackage returns a line of details for each copy whose host fetches or unpacks its package.
// The previous version runs during that time, and its reason has the progress.
func awaitingPackage(st AppStatus) (lines []string) {
	for _, cp := range st.Copies {
		if cp.Why != "" && (cp.State == topology.CopyFetching || cp.Ready && cp.Version != st.Version) {
			lines = append(lines, fmt.Sprintf("\n  %s on %s: %s", cp.ID, cp.Host, textfile.OneLine(cp.Why)))
		}
	}
	return lines
}

// withHeld adds the apps whose versions wait for a job to that job's failure.
func (v verdict) withHeld(job string, list []AppStatus) verdict {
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

func appliedApp(version string, st AppStatus) verdict {
	switch {
	case st.Version != version:
		return notApplied(version, st)
	case st.State == topology.AppSteady, st.Kind == intent.KindSchedule && scheduled(st):
		return verdict{done: true}
	case st.Kind == intent.KindOnce && st.State == topology.AppDegraded:
		return jobFailed(st, textfile.OneLine(st.Why))
	case st.State == topology.AppHeld:
		return failed(OutcomeHeld, st, "%s is held: %s; fix the cause and apply again", st.App, statustext.Held(st))
	case st.Migrated:
		return migrated(st)
	case st.AwaitsData:
		return failed(OutcomeStopped, st, "%s is stopped: %s", st.App, textfile.OneLine(st.Why))
	case st.State == topology.AppStopped:
		return failed(OutcomeStopped, st, "%s is stopped: it was declared, but runs only after ganglion start %s, or apply --start", st.App, st.App)
	case st.AwaitedJob != "":
		return verdict{wait: st.App + ": " + textfile.OneLine(st.Why)}
	}
	if v := allPlaced(version, st); v.done {
		return v
	}
	if !st.Rollout.Trial() { // during a trial, the rollout judges a failing copy
		for _, cp := range st.Copies {
			if cp.State != topology.CopyFailed || cp.Version != version {
				continue
			}
			if st.Kind == intent.KindOnce { // the leader has yet to record the end of the run
				return jobFailed(st, statustext.Copy(cp))
			}
			return failed(OutcomeFailed, st, "%s cannot run: %s", st.App, statustext.Copy(cp))
		}
	}
	v := verdict{wait: statustext.NotSteady(st), mark: progressOf(version, st)}
	if i := slices.IndexFunc(st.Copies, func(cp CopyStatus) bool { return cp.SlowStart }); i >= 0 {
		v.mark += " slow" // the wait begins anew, once
		v.note = fmt.Sprintf("%s has not passed its checks yet; it may be migrating data, so it runs on, and the update ends by itself once they pass", st.Copies[i].ID)
	}
	return v
}

func jobFailed(st AppStatus, why string) verdict {
	return failed(OutcomeFailed, st, "%s has failed: %s; fix the cause and apply again", st.App, why)
}

// notApplied judges an app that has another version than the one applied: it
// was rolled back, or somebody else changed it.
func notApplied(version string, st AppStatus) verdict {
	r := st.Rollout
	switch {
	case r.Failed != version:
		return failed(OutcomeSuperseded, st, "%s was changed by another apply meanwhile: it is now version %s, not %s", st.App, st.Version, version)
	case st.Migrated:
		return migrated(st)
	case r.Outcome == "":
		back := fmt.Sprintf("%s is rolled back to version %s: %s", st.App, st.Version, textfile.OneLine(r.Reason))
		return verdict{note: back, wait: back + "; " + statustext.NotSteady(st), mark: progressOf(st.Version, st)}
	case r.Outcome == topology.OutcomeRolledBack:
		runs := statustext.Steady(st.Kind)
		if st.Ready < st.Want {
			runs = fmt.Sprintf("runs, with %d of %d ready", st.Ready, st.Want)
		}
		return failed(OutcomeRolledBack, st, "%s was rolled back to version %s, which %s: %s%s", st.App, st.Version, runs, textfile.OneLine(r.Reason), aheadOf(st))
	}
	return failed(OutcomeHeld, st, "%s goes back to version %s, and that does not work either: %s", st.App, st.Version, statustext.Held(st))
}

// migrated is the verdict on an app that fails after a rollback. Its reason names the ways out.
func migrated(st AppStatus) verdict {
	return failed(OutcomeHeld, st, "%s does not work after its rollback: %s%s", st.App, statustext.Held(st), aheadOf(st))
}

// aheadOf returns a suffix that names the apps which an automatic rollback has not taken back, or "".
func aheadOf(st AppStatus) string {
	if len(st.Ahead) == 0 {
		return ""
	}
	return "; " + textfile.OneLine(topology.AheadReason(st.Ahead)+"; "+phrase.Command("rollback", st.Set+"/")+" takes them back")
}

// progressOf returns a string that changes whenever the rollout makes progress.
func progressOf(version string, st AppStatus) string {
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

// scheduled reports whether a schedule is active. The outcomes of its runs do not matter.
func scheduled(st AppStatus) bool {
	return st.State != topology.AppPending && st.State != topology.AppStopped
}

// unplacedGrace is how long all copies of an app must be unplaced before a wait ends for
// that reason. Hosts that have just started need a moment to report.
const unplacedGrace = 3 * time.Second

// allPlaced judges an app by its placed copies. It is done when all of them are ready at
// the version and the rollout has ended. If no copy is placed, that must last for a
// moment. The verdict has a shortfall if a copy never had a place and waits for no host.
func allPlaced(version string, st AppStatus) (v verdict) {
	without := statustext.Unplaced(st)
	if len(without) == 0 {
		return verdict{}
	}
	runs := false
	for _, cp := range st.Copies {
		if cp.NoPlace != "" || cp.State == topology.CopyStopped {
			continue
		}
		if runs = true; !cp.Ready || cp.Version != version {
			return verdict{}
		}
	}
	switch {
	case !runs:
		v.stableFor = unplacedGrace
	case st.Rollout.Outcome == "":
		return verdict{}
	}
	for _, cp := range without {
		if cp.WaitsFor == "" && !cp.HadPlace {
			v.shortfall = failed(OutcomeNoPlace, st, "%s", statustext.Placement(st, nil)).fail
			break
		}
	}
	v.done = true
	return v
}
