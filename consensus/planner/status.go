package planner

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
)

// Status returns the status of every app, by name, with a reason for each unhealthy copy.
func Status(s *state.State, obs state.Observations) []topology.AppStatus {
	decided := newPlanner(s, obs)
	return decided.describeApps(decided.decideForStatus(), newMeshView(s, obs))
}

// decideForStatus is decide with the details in its reasons that only a status shows.
func (p *planner) decideForStatus() Decision {
	p.view.showDataDetails = true
	for _, a := range p.view.apps {
		a.lease.showTimeLeft = a.lease.live
	}
	return p.decide()
}

// describeApps returns the status of each app of the view. Deciding has modified the planner's own view, so the caller
// passes a fresh one with the same apps.
func (p *planner) describeApps(decision Decision, view *meshView) []topology.AppStatus {
	s := view.state
	reasons := map[string][]topology.Unplaced{}
	for _, u := range decision.Unplaced {
		reasons[u.Copy.App] = append(reasons[u.Copy.App], u)
	}

	view.showDataDetails = true
	sc := newScheduler(view)
	sb := statusBuilder{view, sc, map[topology.CopyKey]topology.Recovery{}, dataStuckOnCordonedHosts(view)}
	sc.markCopiesWithNoHost()
	sb.markCopiesUnableToLeave(decision)
	groups, orphans, withoutBackup := groupStatus(p.view, view), view.orphanStatuses(), view.dataLeftOutOfBackups()
	list := make([]topology.AppStatus, 0, len(view.apps))
	for i, a := range view.apps {
		if a.IsJob() {
			list = append(list, sb.jobStatus(a, reasons[a.Spec.Name], decision.Held))
		} else {
			list = append(list, sb.status(a, reasons[a.Spec.Name], decision.Held))
		}

		st := &list[len(list)-1]
		st.Set, st.ServiceName, st.Created, st.NewMountHome = a.Set, a.Spec.Service, a.Created, a.newMountHome()
		st.KeptOpen = view.state.KeptOpenOf(a.App)
		st.KeptHostNetwork = a.Spec.Run.OmitsNetwork() && a.Spec.Service == "" // a Compose service has asked for that network
		st.Orphans, st.WithoutBackup = orphans[st.App], withoutBackup[st.App]
		if st.AwaitsData = a.AwaitsData; a.AwaitsData {
			st.Why = "it waits for files; finish ganglion apply --copy-data, or run it without them: ganglion start " + st.App
			if list := reasons[st.App]; len(list) > 0 {
				st.Copies = append(st.Copies, topology.CopyStatus{
					ID: list[0].Copy.String(), Version: a.Version, State: topology.CopyPending, Ports: map[string]int{}, Why: list[0].Reason,
				})
			}
		}

		a.addAwaitedJobToStatus(st)
		sb.addDataStatus(a, st)
		a.addMigrationHint(st)
		a.addFailedCopy(st)
		a.addChangedDataHint(st)
		a.addRollbackRefusal(st)
		p.view.apps[i].addMinReadyToStatus(st)
		view.listAppsNotRolledBack(a, st)
		release := s.Project(a.Set).Latest()
		st.Release, st.FailsRelease = release.Release, a.FailsRelease(release)
		st.OneHost, st.Group = view.hostWithAllCopies(a), groups[s.ColocationGroup(st.App)]
		st.Service, st.Notes = s.ServiceStatus(a.Spec), state.MissingDependencyWarnings(s, a.Spec)
		a.addWorkersToStatus(st)
		st.Needs, st.Routes = slices.Clone(a.Spec.After), state.RouteStatuses(s, a.Spec)
		for _, ref := range a.Spec.References() {
			if ref.App != st.App && !slices.Contains(st.Needs, ref.App) {
				st.Needs = append(st.Needs, ref.App)
			}
		}
	}
	return list
}

// statusBuilder builds the status of apps. It needs a fresh meshView, because planning modifies the view with changes that
// are not committed yet.
type statusBuilder struct {
	view      *meshView
	scheduler *scheduler

	recoveries          map[topology.CopyKey]topology.Recovery // cached results of recoveryOf
	staysOnCordonedHost map[topology.CopyKey]string
}

func (sb *statusBuilder) status(a *appPlan, reasons []topology.Unplaced, failoverBlockedReason string) topology.AppStatus {
	st := topology.AppStatus{App: a.Spec.Name, Kind: a.Spec.Kind(), Version: a.Version, Want: a.want, Copies: []topology.CopyStatus{}, Rollout: a.Rollout}
	st.Peers, st.Quorum = a.Spec.HasPeers(), sb.quorumStatus(a)
	st.Rollout.Reason, st.FailedMove = sb.view.presentRolloutReason(a), a.lastFailedMove()
	if a.Rollout.Failed != "" && a.Rollout.Outcome != topology.OutcomeHeld && a.RollbackWasRequested() {
		st.Rollout.Dismissed = true
	}

	why := map[int]string{}
	for _, u := range reasons {
		why[u.Copy.N] = u.Reason
	}
	for _, c := range a.allCopies() {
		cs := sb.view.copyStatus(c, why[c.N])
		if cs.Why == "" && failoverBlockedReason != "" && !c.host.obs.Alive {
			cs.Why = failoverBlockedReason
		}
		if a.addLeaseToStatus(&cs); cs.Ready && cs.Role != topology.RoleStandby {
			st.Ready++
		}
		st.Copies = append(st.Copies, cs)
	}

	if a.Spec.PerHost {
		st.Want = len(a.copies)
	}
	for _, c := range a.copies {
		if c.isStoppedByUser() || c.done && c.ready {
			st.Want-- // the copy is not meant to run
		}
	}

	var stranded []topology.CopyKey
	if a.Spec.PerHost {
		stranded = sb.view.copiesWithDataOnRemovedHost(a)
	}
	for _, key := range unplacedKeys(a, reasons) {
		if a.Spec.PerHost {
			st.Want++
		}
		cs := topology.CopyStatus{
			ID: key.String(), Version: a.Version, State: topology.CopyPending,
			Ports: map[string]int{}, Why: cmp.Or(why[key.N], cmp.Or(failoverBlockedReason, "waiting to be placed")), NoPlace: a.unplaceableWhy,
		}
		if a.unplaceable > 0 && a.hasHomes() || slices.Contains(stranded, key) {
			cs.NoPlace = sb.scheduler.unplacedReason(a, key.N)
		}
		if cs.NoPlace != "" {
			cs.HadPlace = a.Placed >= a.want && !a.Spec.PerHost
			cs.WaitsFor = sb.scheduler.suitableUnavailableHost(a.placementRequestFor(key, a.stableOrCurrentVersion(), nil))
		}
		a.addLeaseToStatus(&cs)
		st.Copies = append(st.Copies, cs)
	}

	slices.SortStableFunc(st.Copies, func(x, y topology.CopyStatus) int {
		return cmp.Or(cmp.Compare(len(x.ID), len(y.ID)), cmp.Compare(x.ID, y.ID)) // comparing lengths first sorts the ids by copy number
	})
	st.State, st.Why = appState(a, st)
	a.markFrozen(&st)
	for _, u := range reasons {
		if st.State == topology.AppRolling && a.isAwaitingBlueGreenCutover() && !a.hasCopyNumber(u.Copy.N) {
			st.Why += "; " + u.Copy.String() + ": " + u.Reason
			break
		}
	}
	return st
}

// unplacedKeys names the copies that have no placement.
func unplacedKeys(a *appPlan, reasons []topology.Unplaced) (keys []topology.CopyKey) {
	if a.Stopped {
		return nil
	}
	if a.Spec.PerHost {
		for _, u := range reasons {
			if !a.hasCopyNumber(u.Copy.N) {
				keys = append(keys, u.Copy)
			}
		}
		return keys
	}
	for _, n := range a.missingCopyNumbers() {
		keys = append(keys, topology.CopyKey{App: a.Spec.Name, N: n})
	}
	return keys
}

func (v *meshView) copyStatus(c *copyPlan, why string) topology.CopyStatus {
	a := c.app
	cs := topology.CopyStatus{
		ID: c.Key().String(), Host: c.Host, Version: c.Version, State: topology.CopyPending,
		Ports: c.Ports, Why: why, NoPlace: c.noPlaceReason, Stays: c.stayReason, Stop: c.stopState(),
	}
	cs.Returning = a.returnsTo != "" && c.Departure != nil
	if c.noPlaceReason != "" {
		cs.WaitsFor, cs.HadPlace = c.Host, true
	}

	switch {
	case c.Relief != nil:
		cs.Role = topology.RoleSurge
		cs.Why = cmp.Or(cs.Why, fmt.Sprintf("takes over from %s/%d on %s once it is well: %s", c.App, c.Relief.N, c.Relief.From, c.Relief.Why))
	case a.IsIdleBlueGreenCopy(c.Placement):
		cs.Role = topology.RoleStandby
	case c.Surge:
		cs.Role = topology.RoleSurge
	}
	if cs.Ports == nil {
		cs.Ports = map[string]int{}
	}

	if c.reported {
		o := c.obs
		cs.State, cs.Restarts, cs.Since, cs.Crashes = o.State, o.Restarts, o.Since, o.Crashes
		if c.host.obs.HasRecentReport() { // show no pid from a stale report, because that process may have ended
			cs.Pid = o.Pid
		}
		cs.OutOfMemory, cs.MemoryLimit = o.OutOfMemory, o.MemoryLimit
		cs.SlowStart = c.isOverdueButMayBeMigrating()
		if o.Version != "" {
			cs.Version = o.Version // the running version, not the assigned one
		}
		cs.Ready, cs.Done, cs.GaveUp = o.Ready && c.host.reporting, c.done && c.ready, c.reportCurrent && o.GaveUp && c.Generation >= a.RestartAt
		cs.Settling = cs.Ready && !c.Stopped && !c.done && (!c.reportCurrent || o.ReadyFor < a.healthyFor)
		cs.Retrying = o.State == topology.CopyFailed && !c.Stopped && (!c.reportCurrent || c.isOutdated() && !a.halted)
		cs.Presumed = o.Ready && !c.host.reporting && !a.Spec.Singleton && (c.host.obs.Alive || c.host.obs.Hung)
		if cs.Ready && c.host.obs.Alive {
			cs.Selected = o.Selected.Ports()
		}
		if c.isStoppedByUser() && o.State == topology.CopyStopped && !a.IsJob() {
			o.Why, cs.StoppedBy = c.stoppedText(), c.stoppedByRule()
		} else if cs.GaveUp && a.Spec.Restart.OnlyAtBoot() {
			o.Why += "; it is restarted only at a boot; to run it again: " + c.startCommand()
		} else if cs.GaveUp {
			o.Why += "; it is never restarted; to run it again: " + c.startCommand()
		}
		if cs.Why = cmp.Or(cs.Why, o.Why); o.Why != "" && why != "" && (c.IsLeavingAfterFailures() || a.failingCopyMoveReason(c) != "") {
			cs.Why = o.Why + "; " + why // show why the copy fails first, and then why it cannot move
		}
	}

	cs.Network = a.Versions[cs.Version].Run.WithImplicitHostNetwork().Network
	SetOwnAddr(&cs, c.obs.Addr)
	switch {
	case !c.host.obs.Alive:
		cs.State = topology.CopyLost
		cs.Why = cmp.Or(cs.Why, v.unreachableHostReason(c))
	case !c.host.reporting:
		cs.Why = cmp.Or(cs.Why, "host "+c.Host+" has not reported lately")
	case v.describeFileTransfer(c) != "":
		cs.Why = cmp.Or(cs.Why, v.describeFileTransfer(c))
	case c.Leaving != "":
		cs.Why = cmp.Or(cs.Why, "moves away: "+c.Leaving)
	case c.isStoppedByUser() && !c.reported:
		cs.State = topology.CopyStopped
	case !c.reported:
		cs.Why = cmp.Or(cs.Why, "waiting for host "+c.Host+" to take it up")
	case !c.reportCurrent && !c.isStoppedByUser() && cs.State == topology.CopyStopped: // the report predates the instruction to start
		cs.State = topology.CopyPending
	}
	return cs
}

// startCommand returns the command that starts a copy. A copy of a stopped app starts only with the whole app.
func (c *copyPlan) startCommand() string {
	if c.app.Stopped {
		return phrase.FormatCommand("start", c.App)
	}
	return phrase.FormatCommand("start", c.Key().String())
}

// addRollbackRefusal says in the status of a held app why it cannot be rolled back, if that is so.
func (a *appPlan) addRollbackRefusal(st *topology.AppStatus) {
	if _, kept := a.Versions[a.DefaultRollbackVersion()]; st.State != topology.AppHeld || !kept {
		return
	}
	if err := a.CheckRollback(a.DefaultRollbackVersion()); err != nil {
		st.NoRollback = "cannot " + err.Error()
	}
}

// appState returns an app's state and the reason for it. An app is steady only if its rollout has finished and all desired
// copies are up to date and ready.
func appState(a *appPlan, st topology.AppStatus) (topology.AppState, string) {
	shortfall := ""
	if st.Ready < st.Want {
		shortfall = fmt.Sprintf("%d of %d copies are ready%s", st.Ready, st.Want, firstWaitingCopyText(st))
	}
	outdated, unready := 0, 0
	for _, c := range a.copies {
		if c.isOutdated() && c.noPlaceReason == "" {
			outdated++
		}
		if !c.ready && !c.isStoppedByUser() {
			unready++
		}
	}

	switch {
	case a.Stopped:
		return topology.AppStopped, ""
	case a.isEachCopyStopped():
		return topology.AppStopped, a.ruleStopReason()
	case a.Rollout.Outcome == topology.OutcomeHeld:
		return topology.AppHeld, st.Rollout.Reason
	case a.isChanging() && a.Rollout.Reason != "" && !a.isRollingBack():
		return topology.AppHeld, st.Rollout.Reason + "; it goes on when that is fixed (on_failure forward)"
	case a.Stable == "":
		return topology.AppPending, shortfall
	case a.isRollingBack() && slices.ContainsFunc(a.copies, (*copyPlan).failedAtCurrentVersion):
		return topology.AppDegraded, a.rolloutProgressText(outdated, shortfall) + "; copies of version " + a.Version + " fail too"
	case a.isChanging() && (outdated > 0 || len(a.surge) > 0 || a.Stable != a.Version):
		return topology.AppRolling, strings.TrimPrefix(a.rolloutProgressText(outdated, shortfall)+a.trafficWaitText()+a.slowStartText(), "; ")
	case unready > 0 || len(a.copies) < a.want || len(st.Copies) > len(a.allCopies()) || outdated > 0:
		return topology.AppDegraded, shortfall
	case a.isChanging():
		return topology.AppRolling, shortfall // all copies are ready, but must stay so for a while before the rollout ends
	case a.Rollout.Outcome == topology.OutcomeRolledBack && !st.Rollout.Dismissed:
		return topology.AppSteady, "version " + a.Rollout.Failed + " was rolled back: " + a.Rollout.Reason
	case st.AllDone():
		return topology.AppSteady, st.Copies[0].Why
	default:
		return topology.AppSteady, a.ruleStopReason()
	}
}

// presentRolloutReason returns why a rollout has failed. While it is held, its copies go on, and so that is their present failure.
func (v *meshView) presentRolloutReason(a *appPlan) string {
	r := a.Rollout
	if r.Reason == "" || r.Failed != "" || r.Phase == topology.PhaseSmoke || !a.halted && !a.isChanging() {
		return r.Reason
	}
	key, namesCopy := state.CopyOfProblem(a.Spec.Name, r.Reason)
	i, placed := findCopy(a.copies, key.N)
	if !namesCopy || !placed || a.copies[i].Version != a.Version || !a.copies[i].reportCurrent {
		return r.Reason
	}

	switch c := a.copies[i]; {
	case c.isStoppedOnTrial():
		return state.FormatCopyProblem(key.String(), c.Host, c.stoppedText()) + v.refusedRollbackText(a)
	case a.halted && c.healthy && c.obs.LapsedAfter == 0:
		return state.FormatCopyProblem(key.String(), c.Host, "it had failed, and is ready now") + v.refusedRollbackText(a)
	case c.obs.Failed && c.obs.Why != "" && (c.obs.State == topology.CopyFailed || c.obs.State == topology.CopyBackoff):
		return state.Clip(a.failureReason(c)) + v.refusedRollbackText(a)
	case c.obs.LapsedAfter > 0 && c.obs.LapsedAfter >= a.healthyFor:
		return state.Clip(state.FormatCopyProblem(key.String(), c.Host, c.readinessLossText())) + v.refusedRollbackText(a)
	}
	return r.Reason
}

// addFailedCopy names the copy that has failed a rollout. If the app is held for what that copy still reports, the reason of
// the app is about it too.
func (a *appPlan) addFailedCopy(st *topology.AppStatus) {
	key, ok := state.CopyOfProblem(st.App, st.Rollout.Reason)
	if !ok {
		return
	}
	st.FailedCopy = key.String()
	i, placed := findCopy(a.copies, key.N)
	if placed && st.State == topology.AppHeld && a.copies[i].obs.Why != "" && st.Rollout.Reason == state.Clip(a.failureReason(a.copies[i])) {
		st.WhyCopy = st.FailedCopy
	}
}

// rolloutProgressText describes the progress of a rollout.
func (a *appPlan) rolloutProgressText(outdated int, shortfall string) string {
	left := shortfall
	if outdated > 0 {
		left = fmt.Sprintf("%d of %d copies are still to be changed", outdated, len(a.copies))
	}
	if a.isRollingBack() && a.Rollout.Failed != "" {
		return fmt.Sprintf("version %s is rolled back: %s; %s", a.Rollout.Failed, a.Rollout.Reason, cmp.Or(left, "nearly done"))
	}
	switch a.Rollout.Phase {
	case topology.PhaseCanary:
		return fmt.Sprintf("%s prove the version; %s", countText(a.canaryCount(), "canary", "canaries"), left)
	case topology.PhaseBeside:
		return fmt.Sprintf("a second set of %s proves the version", countText(len(a.surge), "copy", "copies"))
	case topology.PhaseSmoke:
		return "the smoke checks run"
	case topology.PhaseServing:
		return "the second set gets the requests; the first one stands by"
	case topology.PhaseRemoving:
		return "the second set has taken over; the first one is stopped"
	}
	return left
}

func countText(n int, one, many string) string {
	if n == 1 {
		return "1 " + one
	}
	return fmt.Sprintf("%d %s", n, many)
}

// markCopiesUnableToLeave transfers from the planner's result to each copy the reason, if any, why it is stuck on a draining
// host.
func (sb *statusBuilder) markCopiesUnableToLeave(d Decision) {
	why := map[topology.CopyKey]string{}
	for _, u := range d.Stays {
		why[u.Copy] = u.Reason
	}
	for _, a := range sb.view.apps {
		for _, c := range a.copies {
			c.stayReason = why[c.Key()]
		}
	}
}

// firstWaitingCopyText returns a suffix that names the first copy waiting for a host, or "".
func firstWaitingCopyText(st topology.AppStatus) string {
	for _, cp := range st.Copies {
		if cp.WaitsFor != "" {
			return "; " + cp.ID + " waits for host " + cp.WaitsFor
		}
	}
	return ""
}
