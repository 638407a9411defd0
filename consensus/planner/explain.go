package planner

import (
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// HostFitResult says whether one host can run a given copy, and why not.
type HostFitResult struct {
	Host  string `json:"host"`
	Fits  bool   `json:"fits"`
	Why   string `json:"why,omitempty"`   // why the host does not fit
	Chose bool   `json:"chose,omitempty"` // the host that would be chosen now
}

// Explain returns the scheduler's verdict on every host, sorted by name, as if one copy of an app had to be placed
// now. It returns nil for an app that does not exist.
func Explain(s *state.State, obs state.Observations, key topology.CopyKey) []HostFitResult {
	view := newMeshView(s, obs)
	sc := newScheduler(view)
	for _, a := range view.apps {
		if a.Spec.Name == key.App {
			return sc.explain(a, key)
		}
	}
	return nil
}

func (sc *scheduler) explain(a *appPlan, key topology.CopyKey) []HostFitResult {
	version, keep := a.Version, map[string]int(nil)
	for _, c := range a.allCopies() {
		if c.N == key.N {
			version, keep = c.Version, c.Ports
			c.host.release(a, c.Placement)
		}
	}

	n := a.placementRequestFor(key, version, keep)
	best := sc.choose(n)
	list := make([]HostFitResult, 0, len(sc.view.hosts))
	for _, h := range sc.view.hosts {
		why := h.refusal(n)
		list = append(list, HostFitResult{Host: h.Name, Fits: why == "", Why: why, Chose: h == best})
	}
	return list
}
