package state

import (
	"maps"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// MaxReason is the maximum length of a stored reason, in bytes.
const MaxReason = 1024

// rolloutEditor records the progress of rollouts and applies rollbacks.
type rolloutEditor struct {
	state *State
	tx    *txn
	homes *homeEditor
}

func (ed *rolloutEditor) recordProgress(c SetRollout) *topology.Rejected {
	e, ok := ed.state.apps.Get([]byte(c.App))
	if !ok {
		return unknownApp("record rollout of", c.App)
	}
	switch {
	case c.Rollout.Version != e.Version:
		return reject(topology.RejectConflict, "record rollout of app %s: its version is %s, not %s", c.App, e.Version, c.Rollout.Version)
	case c.Rollout.Started != e.Rollout.Started:
		return reject(topology.RejectConflict, "record rollout of app %s: the rollout of index %d is over, another began at %d", c.App, c.Rollout.Started, e.Rollout.Started)
	case len(c.Rollout.Reason) > MaxReason:
		return reject(topology.RejectInvalid, "record rollout of app %s: its reason is longer than %d bytes", c.App, MaxReason)
	case c.Revert && !e.NewVersionNotYetStable():
		return reject(topology.RejectConflict, "revert app %s: it has no other version that was proved", c.App)
	case c.UndoRevert && (!e.Rollout.Guarded || e.Versions[e.Rollout.Failed].Name == ""):
		return reject(topology.RejectConflict, "undo the rollback of app %s: no guarded rollback is under way", c.App)
	case c.Rollout == e.Rollout && !c.Flip && !c.Revert && !c.UndoRevert && !c.Wait && (c.Rollout.Outcome != topology.OutcomeDone || e.Stable == e.Version):
		return nil
	}

	next := e.App
	if next.Rollout = c.Rollout; c.Wait {
		next.Rollout.Waits = ed.tx.index
	}
	switch {
	case c.Revert:
		next = next.revertedToStable(ed.tx.index, c.Rollout.Reason)
		next.Rollout.Guarded = c.Rollout.Guarded
		next.History = withHistoryOutcome(e.History, e.Version, topology.OutcomeRolledBack, c.Rollout.Reason)
		ed.homes.updateAfterSpecChange(&next, e.App)
	case c.UndoRevert:
		next = e.heldAtFailedVersion(ed.tx.index, c.Rollout.Reason)
		next.History = withHistoryOutcome(e.History, next.Version, topology.OutcomeHeld, c.Rollout.Reason)
		ed.homes.updateAfterSpecChange(&next, e.App)
	case c.Flip:
		next.Stable = e.Version
		ed.swapSurgeCopies(c.App)
	case c.Rollout.Outcome == topology.OutcomeRolledBack:
		next.History = withHistoryOutcome(e.History, e.Version, topology.OutcomeDone, "")
	case c.Rollout.Outcome != "":
		next.History = withHistoryOutcome(e.History, e.Version, c.Rollout.Outcome, c.Rollout.Reason)
	}

	if c.Rollout.Outcome == topology.OutcomeDone {
		next.Stable = e.Version
	}
	ed.tx.setApp(next)
	ed.markSmokeCheckHostsChanged(e.App, next)
	return nil
}

// swapSurgeCopies swaps the roles of an app's regular and surge copies at the end of a blue-green update. No copy
// restarts.
func (ed *rolloutEditor) swapSurgeCopies(app string) {
	for _, p := range collectPlacements(entriesOfAppOrHost(ed.state.copies, app)) {
		if p.Relief == nil {
			ed.tx.promoteOrDemoteSurgeCopy(p)
		}
	}
}

// markSmokeCheckHostsChanged flags a host's assignments as changed if the smoke checks of one of its copies begin or end.
func (ed *rolloutEditor) markSmokeCheckHostsChanged(before, after App) {
	for p := range entriesOfAppOrHost(ed.state.copies, after.Spec.Name) {
		if before.assignmentFor(*p).Smoke != after.assignmentFor(*p).Smoke {
			ed.tx.changedHosts[p.Host] = true
		}
	}
}

// revertedToStable returns the app with a rollback to its stable version under way.
func (a App) revertedToStable(index uint64, reason string) App {
	failed := a.Version
	a = a.withVersion(a.Stable, index)
	a.Rollout = topology.Rollout{Version: a.Version, From: a.Version, Started: index, Phase: topology.PhaseRolling, Back: true, Failed: failed, Reason: reason}
	return a
}

// withVersion returns the app with its spec switched to one of its stored versions. Settings that are not versioned, such as
// the count, keep their current values.
func (a App) withVersion(version string, index uint64) App {
	a.Spec = a.specAtVersion(version)
	a.Version, a.Modified = version, index
	a.Versions = maps.Clone(a.Versions)
	a.Versions[version] = a.Spec
	return a
}

func (ed *rolloutEditor) rollback(c Rollback) *topology.Rejected {
	e, ok := ed.state.apps.Get([]byte(c.App))
	if !ok {
		return unknownApp("roll back", c.App)
	}

	target := c.To
	if target == "" {
		target = e.DefaultRollbackVersion()
	}
	app := ed.state.WithReleasedVersion(e.App, target)
	switch _, kept := app.Versions[target]; {
	case target == "":
		return reject(topology.RejectConflict, "roll back app %s: it has no earlier version that was proved; see its history", c.App)
	case target == e.Version && e.Rollout.Back && e.Rollout.Outcome == "":
		return nil // that rollback is under way
	case target == e.Version:
		return reject(topology.RejectConflict, "roll back app %s: version %s is the present one; see its history for others", c.App, target)
	case !kept:
		return reject(topology.RejectUnknown, "roll back app %s: version %q is not kept; see its history for those that are", c.App, target)
	}

	next, target, r := ed.state.resolveRollbackVersion(app, target, c.As)
	if r != nil {
		return r
	}

	// Aborting an unfinished rollout needs no signature, because the stable version is still running.
	if r := checkRunPolicies(ed.state, "roll back app "+c.App+" to version "+target, next.Versions[target]); r != nil &&
		!(e.NewVersionNotYetStable() && target == e.Stable) {
		return r
	}
	next.Signed = ed.state.keyring.updatedSignersByVersion(next, target)

	if e.NewVersionNotYetStable() && target == e.Stable {
		reason := "a user asked for it"
		next = next.revertedToStable(ed.tx.index, reason)
		if failure := e.Rollout.Reason; failure != "" && ed.state.level >= WriterLevel { // the history keeps why the version had failed
			reason = failure
		}
		next.History = withHistoryOutcome(e.History, e.Version, topology.OutcomeRolledBack, reason)
	} else {
		next = next.withVersion(target, ed.tx.index)
		if r := checkCertificatesHaveRoutes("roll back", next.Spec); r != nil {
			return r
		}
		next.Rollout = topology.Rollout{Version: target, Started: ed.tx.index, Back: true}
	}

	next.History = withHistoryEntry(next.History, Applied{Version: target, Index: ed.tx.index, At: c.At, By: ed.tx.requesterForHistory(), Back: true})
	ed.homes.updateAfterSpecChange(&next, e.App)
	ed.tx.setApp(next)
	return nil
}

// DefaultRollbackVersion returns the version that a rollback goes to by default, or "" if there is none. Until the current version has
// rolled out successfully, that is the stable version. Afterwards it is the previous successful version. Versions whose only
// difference is a renewed certificate are skipped.
func (a App) DefaultRollbackVersion() string {
	if a.NewVersionNotYetStable() {
		return a.Stable
	}
	for _, h := range slices.Backward(a.History) {
		if h.Outcome == topology.OutcomeDone && h.Version != a.Version && !a.isCertificateRenewalOf(h.Version) {
			return h.Version
		}
	}
	return ""
}

// RolledBackVersion returns the version that failed and why, if the app's last change was rolled back or is being rolled back. Callers
// use it to avoid rolling back twice. Both results are empty if the rollback has failed too.
func (a App) RolledBackVersion() (version, why string) {
	n := len(a.History)
	if n == 0 || a.Rollout.Outcome == topology.OutcomeHeld {
		return "", ""
	}
	if last := a.History[n-1]; last.Outcome == topology.OutcomeRolledBack && last.Version != a.Version {
		return last.Version, last.Reason
	}
	if a.Rollout.Outcome == "" && a.Rollout.Failed != "" {
		return a.Rollout.Failed, a.Rollout.Reason
	}
	return "", ""
}

// withHistoryEntry returns a copy of history with entry appended. It marks an unfinished last entry as superseded, and
// keeps at most MaxHistory entries.
func withHistoryEntry(history []Applied, entry Applied) []Applied {
	list := slices.Clone(history)
	if n := len(list); n > 0 && list[n-1].Outcome == "" {
		list[n-1].Outcome = topology.OutcomeSuperseded
	}
	list = append(list, entry)
	return list[max(0, len(list)-MaxHistory):]
}

// withHistoryOutcome returns a copy of history with the outcome set in the last entry of version.
func withHistoryOutcome(history []Applied, version string, outcome topology.Outcome, reason string) []Applied {
	list := slices.Clone(history)
	for i := range slices.Backward(list) {
		if list[i].Version == version {
			// A version that once rolled out successfully keeps that outcome, even if a later restart fails.
			if list[i].Outcome != topology.OutcomeDone {
				list[i].Outcome, list[i].Reason = outcome, reason
			}
			break
		}
	}
	return list
}

// SurgeLimit returns the maximum number of surge copies for an app that asks for the given number of regular copies.
func (a App) SurgeLimit(desiredCopies int) int {
	switch {
	case !a.AllowsSurgeCopies():
		return 0
	case a.BlueGreen():
		return desiredCopies
	}
	return max(1, a.Spec.Update.Parallel, a.Spec.Update.Canary)
}
