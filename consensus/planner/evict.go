package planner

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// WhyNoOtherHostFits returns why no other host would take a copy now; empty if one would.
func WhyNoOtherHostFits(s *state.State, obs state.Observations, key topology.CopyKey) string {
	view := newMeshView(s, obs)
	sc := newScheduler(view)
	for _, a := range view.apps {
		i, ok := findCopy(a.copies, key.N)
		if a.Spec.Name != key.App || !ok {
			continue
		}
		c := a.copies[i]
		n := a.placementRequestFor(key, c.Version, nil)
		n.moving, n.avoidHosts = true, c.hostsToAvoid()
		if sc.choose(n) == nil {
			return sc.refusal(n)
		}
		return ""
	}
	return "there is no copy " + key.String()
}

// hostsToAvoid returns the hosts that an evicted copy must avoid for a while.
func (c *copyPlan) hostsToAvoid() []string {
	tried := append(slices.Clone(c.failedHosts()), c.Host)
	return tried[max(len(tried)-state.MaxTried, 0):]
}

// isAskedToLeave reports whether a copy must leave its host because of a drain, an eviction, a user's move or place.avoid.
func (c *copyPlan) isAskedToLeave() bool {
	return c.host.Drain != topology.DrainNone || c.Evicted != "" || c.Goal != "" || c.mustLeaveForAntiAffinity()
}
