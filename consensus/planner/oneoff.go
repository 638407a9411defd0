package planner

import (
	"fmt"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// PlaceOneOff chooses the copy whose environment a one-off command runs in, and its host. That is copy n or, if n is
// nil, the first copy on a live host. If there is no such copy, it returns the reason.
func PlaceOneOff(s *state.State, obs state.Observations, app state.App, n *int) (o state.OneOff, why string) {
	var known []state.OneOff
	for _, p := range s.PlacementsOf(app.Spec.Name) {
		if !p.Surge && p.Host != "" {
			known = append(known, state.OneOff{App: p.App, N: p.N, Host: p.Host})
		}
	}
	for _, h := range app.Homes {
		if app.KeepsData() {
			known = append(known, state.OneOff{App: app.Spec.Name, N: h.N, Host: h.Host})
		}
	}

	if n != nil {
		if known = slices.DeleteFunc(known, func(o state.OneOff) bool { return o.N != *n }); len(known) == 0 && *n != 0 {
			return o, fmt.Sprintf("it has no copy %d", *n)
		}
	}
	if len(known) == 0 {
		if o, why = chooseOneOffHost(s, obs, app); why != "" {
			return o, why
		}
		known = append(known, o)
	}

	for _, o := range known {
		switch h, rule := obs.Hosts[o.Host], state.RuleAgainstWorker(s, o.App, o.Host); {
		case rule != "":
			why = fmt.Sprintf("host %s is refused by %s", o.Host, rule)
		case !h.Alive:
			why = fmt.Sprintf("host %s of copy %d does not answer", o.Host, o.N)
		case h.BelowFloor():
			why = fmt.Sprintf("host %s has %s", o.Host, agentBelowFloor)
		default:
			return o, ""
		}
	}
	return o, why
}

// chooseOneOffHost picks a host for an ad-hoc command ("ganglion run") when the app has no copies yet. It uses the host on
// which the first copy would be placed.
func chooseOneOffHost(s *state.State, obs state.Observations, app state.App) (o state.OneOff, why string) {
	o.App = app.Spec.Name
	for _, name := range app.Spec.Partners() {
		partner, _ := s.App(name)
		if h, ok := partner.DataLocation(0); ok && partner.KeepsData() {
			o.Host = h.Host
		} else if p, ok := s.Placement(topology.CopyKey{App: name}); ok {
			o.Host = p.Host
		}
		if o.Host != "" {
			return o, ""
		}
	}

	view := newMeshView(s, obs)
	sc := newScheduler(view)
	for _, a := range view.apps {
		if a.Spec.Name != o.App {
			continue
		}
		n := a.placementRequestFor(topology.CopyKey{App: o.App}, a.Version, nil)
		n.ports, n.staticPortCount = nil, 0 // a one-off takes no ports
		if h := sc.choose(n); h != nil {
			o.Host = h.Name
			return o, ""
		}
		return o, "no host takes it: " + sc.refusal(n)
	}
	return o, "no host takes it"
}
