package planner

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// disruptionTally counts an app's copies by state, to decide how many more may be stopped or updated at once.
type disruptionTally struct {
	unhealthy        int // copies that are missing or not yet healthy; counts against update.parallel
	changedUnhealthy int // copies that the rollout has already updated, and that are not healthy yet
	tryingNewVersion int // copies that have or will get the current version and are not healthy
	outdated         int // copies still to be changed, except those that a user stopped
	leaving          int // copies that are stopping for a move
	healthySurge     int // healthy surge copies that serve
}

func (a *appPlan) countDisruptions() (t disruptionTally) {
	if !a.Spec.PerHost { // a per-host copy that no host takes does not count as missing
		t.unhealthy = max(0, a.want-len(a.copies)-a.unplaceable)
	}

	for _, c := range a.copies {
		outdated, absent := c.isOutdated(), c.isIgnoredByBudget()
		if outdated && !absent {
			t.outdated++
		}
		if c.Leaving != "" && c.noPlaceReason == "" {
			t.leaving++
		}
		if c.healthy || c.isStoppedByUser() && !c.isStoppedOnTrial() {
			continue
		}
		if !absent {
			t.unhealthy++
			if !outdated {
				t.changedUnhealthy++
			}
		}
		// Count moving copies too, whatever their version, because they will restart with the current one.
		if (c.Version == a.Version || c.Leaving != "") && !c.isExemptFromRolloutLimit() {
			t.tryingNewVersion++
		}
	}

	for _, c := range a.surge {
		switch {
		case c.healthy && !a.BlueGreen():
			t.healthySurge++
		case !c.healthy && c.Version == a.Version && !c.isIgnoredByBudget():
			t.tryingNewVersion++
		}
	}

	// Recount for the canary limit, which includes healthy copies of the new version too. Copies that a user has stopped are
	// left out.
	if a.Rollout.Phase == topology.PhaseCanary {
		t.tryingNewVersion = 0
		for _, c := range a.allCopies() {
			if !c.isStoppedByUser() && !c.isExemptFromRolloutLimit() && (c.Version == a.Version || c.Leaving != "" && !c.healthy) {
				t.tryingNewVersion++
			}
		}
	}

	return t
}

// rolloutBatchSize returns how many copies a rollout may update before it must wait for them to become healthy.
func (a *appPlan) rolloutBatchSize() int {
	if a.Rollout.Phase == topology.PhaseCanary {
		return a.canaryCount()
	}
	return a.parallel
}

// mayStopReadyCopy reports whether the planner may stop a ready copy. Healthy surge copies offset
// unhealthy regular ones. Where surge copies are possible, the planner never takes the app
// below its count.
func (a *appPlan) mayStopReadyCopy(t *disruptionTally) bool {
	return t.unhealthy-t.healthySurge < a.maxUnavailable()
}

// maxUnavailable returns how many copies may be unavailable without a surge copy to offset them.
func (a *appPlan) maxUnavailable() int {
	switch {
	case a.Spec.PerHost || a.BlueGreen() || !a.AllowsSurgeCopies() || a.Rollout.InPlace:
		return a.parallel
	case a.isRollingBack() && slices.ContainsFunc(a.surge, func(c *copyPlan) bool { return c.healthy }):
		return 0
	case !a.isTestingNewVersion() || a.awaitedJob != nil || a.wantedSurgeCopies() <= 0:
		return a.parallel
	case a.noSurgeCapacity:
		return max(0, a.parallel-len(a.surge))
	default:
		return 0
	}
}

// isIgnoredByBudget reports whether the disruption budget ignores a copy, because a user stopped it or no host can run it.
// Such a copy must not block a rollout. The limit on how many copies try a new version at once has its own exemptions; see
// isExemptFromRolloutLimit.
func (c *copyPlan) isIgnoredByBudget() bool {
	return c.isStoppedByUser() || c.noPlaceReason != "" || c.app.Spec.PerHost && !c.host.obs.Alive
}

// mayAssignCurrentVersion reports whether the rollout's limits let one more copy get the app's current version. c is nil for a
// new copy. Otherwise it is a copy that is moving, and so already counts toward the limit.
func (a *appPlan) mayAssignCurrentVersion(c *copyPlan) bool {
	if a.awaitedJob != nil || a.halted && a.Rollout.Guarded {
		return false
	}
	if a.Stable == "" || a.Stable == a.Version {
		return true
	}
	allowed := a.rolloutBatchSize()
	if c != nil {
		allowed++
	}
	return !a.halted && !a.isAwaitingBlueGreenCutover() && a.countDisruptions().tryingNewVersion < allowed
}

// versionForNewCopy returns the version for a new copy, normally the current one. It falls back to the last stable version
// while the rollout cannot proceed, for example because it is at its limit or a prerequisite job has not finished.
func (a *appPlan) versionForNewCopy() string {
	if a.AwaitsData || a.mayAssignCurrentVersion(nil) {
		return a.Version
	}
	return a.Stable
}
