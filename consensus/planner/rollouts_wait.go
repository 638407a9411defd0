package planner

import (
	"fmt"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// neverFitsTimeout is how long a rollout waits for a version that can never fit on any host.
const neverFitsTimeout = 10 * time.Second

// awaitCapacity fails a rollout that finds no host for its next copy within the deadline. The start of the wait is in the
// log, so every voter can time it and a change of leader does not restart it. The wait begins only after the app's
// removed copies have stopped, because they occupy their resources for up to stop.grace.
func (p *rolloutPlanner) awaitCapacity(a *appPlan) {
	isForApp := func(r state.SetRollout) bool { return r.App == a.Spec.Name }
	if !a.isTestingNewVersion() || slices.ContainsFunc(p.draft.rollouts, isForApp) {
		return
	}

	r := a.Rollout
	waited, timeout := p.view.obs.Waited[r.Waits], a.deadline
	if a.neverFits {
		timeout = min(timeout, neverFitsTimeout)
	}

	switch {
	case a.capacityWaitReason == "" || p.view.countOrphans(a) > 0 || slices.ContainsFunc(a.allCopies(), func(c *copyPlan) bool { return c.changed }):
		if r.Waits != 0 {
			r.Waits = 0
			p.draft.setRollout(a, state.SetRollout{Rollout: r})
		}
	case r.Waits == 0:
		p.draft.setRollout(a, state.SetRollout{Rollout: r, Wait: true})
	case waited < timeout:
		p.draft.wakeAfter(timeout - waited)
	case len(a.hostsLostDuringRollout) > 1:
		p.fail(a, a.capacityWaitReason)
	default:
		p.fail(a, fmt.Sprintf("it found no room within %s: %s", timeout, a.capacityWaitReason))
	}
}

// neverFits reports whether no live host would take a copy, even after all pending stops.
func (v *meshView) neverFits(n *placementRequest) bool {
	for _, a := range v.apps {
		if a != n.app && a.isChanging() {
			return false // the other app may free the needed resources
		}
	}
	return !slices.ContainsFunc(v.hosts, func(h *hostPlan) bool {
		return h.obs.Alive && (!h.reporting || h.Drain == topology.DrainNone && n.app.fit(h).refused == "" && v.couldEverFitOn(h, n))
	})
}

// couldEverFitOn reports whether a host is large enough for a copy, and none of the copy's static
// ports is permanently taken there.
func (v *meshView) couldEverFitOn(h *hostPlan, n *placementRequest) bool {
	if !n.program.Unread && !n.program.Admits(&h.obs) {
		return false
	}
	res := n.spec.Resources
	if imageRefusal(n.spec.Run, h.obs) != "" || !h.canProvideNetwork(n) || n.spec.Run.User != "" && !h.obs.CanUser ||
		h.sandboxRefusal(n) != "" || res.CPU > h.obs.CPU+cpuTolerance || int64(res.Memory) > h.obs.Memory {
		return false
	}
	for _, name := range n.ports {
		port := n.spec.Ports[name].Static
		if port == 0 {
			continue
		}
		by, taken := h.ports[port]
		if holder, ok := v.state.Placement(by); taken && ok && by != n.key && !holder.Surge && holder.Leaving == "" || !taken && h.portTaken(port) {
			return false
		}
	}
	return true
}
