package planner

import (
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

const (
	// fullProofs is how many changed copies must stay ready for all of healthy_for before a rollout speeds up.
	fullProofs = 2
	// shortProofTime is how long each further copy must stay ready before the next one is changed.
	shortProofTime = time.Second
)

// shortenProofs lets a changed copy count as healthy after shortProofTime, once other copies have proved the change in full.
// That lasts only while copies are left to change, so the end of the rollout waits healthy_for for every copy.
func (p *rolloutPlanner) shortenProofs(a *appPlan) {
	if !a.isChanging() || a.Rollout.Phase == topology.PhaseCanary || a.countDisruptions().outdated == 0 {
		return
	}
	if a.needsFullProofOfEachCopy() || !a.hasFullProofs() || !p.view.requestsAllowShortProofs(a) {
		return
	}

	for _, c := range a.copies {
		if !c.ready || c.healthy || !c.wasChangedByRollout() {
			continue
		}
		c.hasShortProof = true
		if c.healthy = c.timeUntilHealthy() <= 0; !c.healthy {
			p.draft.wakeAfter(c.timeUntilHealthy())
		}
	}
}

// needsFullProofOfEachCopy reports whether the copies of an app are not interchangeable, or its declaration asks for care.
// A stored app has its defaults filled in, so healthy_for counts as set if it differs from the default.
func (a *appPlan) needsFullProofOfEachCopy() bool {
	u := a.Spec.Update
	if u.HealthyFor != intent.DefaultHealthyFor || u.MinReady > 0 || u.MaxErrorRate > 0 && !u.IgnoresErrors() {
		return true
	}
	hasRoles := a.hasSelectedCopy || len(a.Spec.SelectedPorts()) > 0
	return hasRoles || a.hasPeers || a.KeepsData() || a.writesData()
}

// hasFullProofs reports whether enough changed copies are healthy, and none has faltered. One of them must have been changed in
// place. The state does not record that. But the first copy in update order is changed in place unless it was added, and added
// copies and surge copies start before that change.
func (a *appPlan) hasFullProofs() bool {
	var proved []uint64 // generations
	var lastSurge uint64
	for _, c := range a.allCopies() {
		switch {
		case !c.wasChangedByRollout():
		case c.hasFaltered():
			return false
		case c.healthy:
			proved = append(proved, c.Generation)
		}
		if c.Surge {
			lastSurge = max(lastSurge, c.Generation)
		}
	}
	if len(proved) < fullProofs || slices.Max(proved) <= max(slices.Min(proved), lastSurge) {
		return false
	}

	order := a.copiesInUpdateOrder()
	first := slices.IndexFunc(order, func(c *copyPlan) bool { return !c.isIgnoredByBudget() && (c.isOutdated() || c.wasChangedByRollout()) })
	return first >= 0 && order[first].wasChangedByRollout() && order[first].healthy
}

// wasChangedByRollout reports whether the copy is up to date, and was started after the present rollout or restart began.
func (c *copyPlan) wasChangedByRollout() bool {
	return !c.isOutdated() && c.Generation > max(c.app.Rollout.Started, c.app.RestartAt)
}

// hasFaltered reports whether the copy was restarted or has lost its readiness in its present generation.
func (c *copyPlan) hasFaltered() bool {
	return c.reportCurrent && (c.obs.Restarts > 0 || c.obs.LapsedAfter > 0 || c.obs.BestReady > c.obs.ReadyFor)
}

// timeUntilHealthy returns how much longer a ready copy must stay ready.
func (c *copyPlan) timeUntilHealthy() time.Duration {
	if c.hasShortProof {
		return shortProofTime - c.obs.ReadyFor
	}
	return c.app.healthyFor - c.obs.ReadyFor
}
