package planner

import (
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// stableAgain is how long a copy has to work until the hosts that it failed on are forgotten.
const stableAgain = 10 * time.Minute

// giveUpReason returns why a copy of a proved version should be tried on another host, or "".
// That is the case when restarts do not help and nothing suggests that it would fail
// everywhere.
func (a *appPlan) giveUpReason(c *copyPlan) string {
	ended := a.Rollout.Outcome == topology.OutcomeDone || a.Rollout.Outcome == topology.OutcomeRolledBack
	if !ended && !a.rollingBack() || !c.stuck() || a.KeepsData() || a.group != nil {
		return ""
	}
	if len(c.failedHosts()) >= topology.MaxTried || c.leaseless() { // without its lease it need not run
		return ""
	}
	for _, other := range a.copies {
		if other.host != c.host && other.fails() {
			return "" // a common cause: moving would not help
		}
	}
	return failsOn(c.Host)
}

// stuck reports whether a copy fails and its host cannot repair it: it cannot start, reached
// the restart limit, or missed its deadline. A copy that fails its checks is first restarted
// in place, or left alone if its app says so.
func (c *copyPlan) stuck() bool {
	exhausted := c.obs.State == topology.CopyFailed || c.obs.Restarts >= c.app.Spec.Restart.Limit || !c.ready && c.unready() >= c.app.timeout || c.flaps()
	return exhausted && c.Version == c.app.Version && c.fails()
}

func failsOn(host string) string { return "it keeps failing on host " + host }

// failedHosts returns the hosts on which a copy recently kept failing, or from which it was evicted.
func (c *copyPlan) failedHosts() []string {
	if c.seen && max(c.obs.ReadyFor, c.obs.Age-c.unready()) >= stableAgain {
		return nil
	}
	return c.Tried
}

// Moving failing copies off a host is a mesh-wide action, like an Evict. It costs one token of
// the action budget (S7) per host, for any number of copies. The leader acts itself, so no
// host borrows the token.

// budgetWhy is the reason shown for a copy that waits for a token.
const budgetWhy = "the mesh's budget of automatic actions is spent for now"

// mayGiveUp reports whether the action budget allows moving failing copies off a host. One
// decision charges for at most one host.
func (p *movePlanner) mayGiveUp(host string) bool {
	if p.view.state.GaveUpOn(host, p.view.obs.Repaid) {
		return true
	}
	return p.draft.givesUp == host || p.draft.givesUp == "" && p.view.state.Free(p.view.obs.Repaid) > 0
}
