package planner

import (
	"fmt"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/state"
)

// comparisonFailureReason returns why the new version fails beside the old copies, or "" if it does not. Missing counts
// never delay a rollout. Once no old copy is ready, a rollback might cause an outage, so the failures are only reported.
func (v *meshView) comparisonFailureReason(a *appPlan) string {
	if !a.RolloutComparesVersions() || !slices.ContainsFunc(a.allCopies(), func(c *copyPlan) bool { return c.ready && c.Version != a.Version }) {
		return ""
	}

	var sum state.TrafficComparison
	for _, h := range v.hosts {
		if o := h.obs.Trials[a.Spec.Name]; o.Compared != nil && o.Started == a.Rollout.Started {
			sum = sum.Plus(*o.Compared)
		}
	}
	if !sum.FailsVersion() {
		return ""
	}
	failed, _ := sum.Failures()
	return fmt.Sprintf("%d of %d requests to version %s failed, while the old copies served %d of %d",
		failed, sum.Requests, a.Version, sum.OldRequests-sum.OldFailed, sum.OldRequests)
}
