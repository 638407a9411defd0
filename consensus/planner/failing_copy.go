package planner

import (
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// forgetFailedHostsAfter is how long a copy has to work before the hosts that it failed on are forgotten.
const forgetFailedHostsAfter = 10 * time.Minute

// failingCopyMoveReason returns why a failing copy of a stable version should be tried on another host, or "". That is the case
// when restarts do not help and nothing suggests that the copy would fail everywhere.
func (a *appPlan) failingCopyMoveReason(c *copyPlan) string {
	ended := a.Rollout.Outcome == topology.OutcomeDone || a.Rollout.Outcome == topology.OutcomeRolledBack
	if !ended && !a.isRollingBack() || !c.isBeyondLocalRepair() || a.KeepsData() || c.hasMountHome() || a.group != nil || c.Ended != nil || c.obs.GaveUp {
		return ""
	}
	if len(c.failedHosts()) >= state.MaxTried || c.lacksLease() { // a singleton without its lease is not expected to run
		return ""
	}
	if c.obs.StoppedBy != "" {
		return "" // the state lacks the stop while some voter is too old to store it
	}
	if c.host.obs.Cordon == topology.CordonDiskFull && (c.host.obs.Unmeasured || c.hasUndeclaredData()) {
		return "" // the copy may have filled the disk, and would fill the next
	}
	for _, other := range a.copies {
		if other.host != c.host && other.isFailing() {
			return "" // the app fails on another host too, so moving would not help
		}
	}
	return keepsFailingReason(c.Host)
}

// isBeyondLocalRepair reports whether a copy fails and its host cannot repair it: the copy cannot start, has reached
// the restart limit, or has missed its deadline. A copy that only fails its checks is first restarted in place, or
// left alone if its app says so.
func (c *copyPlan) isBeyondLocalRepair() bool {
	exhausted := c.obs.State == topology.CopyFailed || c.obs.Restarts >= c.app.Spec.Restart.Limit || !c.ready && c.unreadyFor() >= c.app.deadline || c.isFlapping()
	return exhausted && c.Version == c.app.Version && c.isFailing() && !c.isSpared()
}

func keepsFailingReason(host string) string { return "it keeps failing on host " + host }

// failedHosts returns the hosts on which a copy recently kept failing, or from which it was evicted.
func (c *copyPlan) failedHosts() []string {
	if c.reportCurrent && max(c.obs.ReadyFor, c.obs.Age-c.unreadyFor()) >= forgetFailedHostsAfter {
		return nil
	}
	return c.Tried
}

// Moving failing copies off a host is a mesh-wide action, like the Evict command. It costs one token of the action budget
// (S7) per host, for any number of copies. The leader spends the token directly, without issuing a permit to a host.

// budgetWhy is the reason shown for a copy whose move waits for a token of the action budget.
const budgetWhy = "the mesh's budget of automatic actions is spent for now"

// mayMoveFailingCopies reports whether the budget of automatic actions allows moving failing copies off a host. Each host
// costs one token, however many copies leave it. A planning pass spends at most one token.
func (p *movePlanner) mayMoveFailingCopies(host string) bool {
	if p.view.state.MovedFailingCopiesFrom(host, p.view.obs.Repaid) {
		return true
	}
	return p.draft.failingHost == host || p.draft.failingHost == "" && p.view.state.RemainingActionBudget(p.view.obs.Repaid) > 0
}
