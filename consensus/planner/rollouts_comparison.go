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

	sum, _ := v.comparedRequests(a)
	if !sum.FailsVersion() {
		return ""
	}
	failed, _ := sum.Failures()
	return fmt.Sprintf("%d of %d requests to version %s failed, while the old copies served %d of %d",
		failed, sum.Requests, a.Version, sum.OldRequests-sum.OldFailed, sum.OldRequests)
}

// requestsAllowShortProofs reports whether the app gets no requests, or its new version serves them well. In other cases the
// rollout keeps its pace, because the comparison of versions needs old copies and enough requests.
func (v *meshView) requestsAllowShortProofs(a *appPlan) bool {
	if !a.RolloutComparesVersions() {
		return true
	}
	sum, hasTraffic := v.comparedRequests(a)
	return !hasTraffic || sum.NewVersionSucceeds()
}

// comparedRequests sums up the comparisons of all hosts, and reports whether any copy has had a request during the rollout.
func (v *meshView) comparedRequests(a *appPlan) (sum state.TrafficComparison, hasTraffic bool) {
	for _, h := range v.hosts {
		o := h.obs.Trials[a.Spec.Name]
		if o.Started != a.Rollout.Started {
			continue
		}
		hasTraffic = hasTraffic || o.Requests > 0 || o.OldRequests > 0
		if o.Compared != nil {
			sum = sum.Plus(*o.Compared)
		}
	}
	return sum, hasTraffic
}
