package planner

import (
	"cmp"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// RelatedApps holds an app and the apps that the planner treats together with it. Those are the apps that it starts after,
// that share its group, that it avoids or that avoid it, and so on from each of them.
type RelatedApps struct {
	state   *state.State
	app     string
	names   map[string]bool
	entries []*state.AppEntry // the declared apps among names, by name
}

// FindRelatedApps returns the apps that are related to an app, which need not be declared.
func FindRelatedApps(s *state.State, app string) *RelatedApps {
	r := &RelatedApps{state: s, app: app, names: map[string]bool{}}
	r.add(app)
	slices.SortFunc(r.entries, func(a, b *state.AppEntry) int { return cmp.Compare(a.Spec.Name, b.Spec.Name) })
	return r
}

func (r *RelatedApps) add(apps ...string) {
	for _, name := range apps {
		if r.names[name] {
			continue
		}
		r.names[name] = true
		e, declared := r.state.AppEntry(name)
		if !declared {
			continue
		}

		r.entries = append(r.entries, e)
		r.add(e.Spec.After...)
		r.add(e.Spec.Place.Avoid...)
		if group := r.state.ColocationGroup(name); group != nil {
			r.add(group.Apps...)
		}
		for rival := range r.state.EachAppThatAvoids(name) {
			r.add(rival.Spec.Name)
		}
	}
}

// Has reports whether an app is among the related ones.
func (r *RelatedApps) Has(app string) bool { return r.names[app] }

// Status returns the app's entry in the result of the function Status, at a cost that does not grow with the number of other
// apps. The list is empty if the app is not declared. obs needs only the copies of the related apps.
//
// It returns false if other apps may affect the status, because a copy needs a host or may have to leave one. The caller must
// then plan the whole mesh.
func (r *RelatedApps) Status(obs state.Observations) ([]topology.AppStatus, bool) {
	decided := newPlannerFor(newViewOfApps(r.state, obs, r))
	if slices.ContainsFunc(decided.view.apps, (*appPlan).mayCompeteForHosts) {
		return nil, false
	}
	decision := decided.decideForStatus()
	if decided.view.needsAllApps || len(decided.draft.ops)+len(decision.Unplaced) > 0 {
		return nil, false
	}

	fresh := newViewOfApps(r.state, obs, r)
	list := decided.describeApps(decision, fresh)
	if fresh.needsAllApps {
		return nil, false
	}
	return slices.DeleteFunc(list, func(st topology.AppStatus) bool { return st.App != r.app }), true
}

// mayCompeteForHosts reports whether a copy or its data lacks a host in service, or has a reason to leave its host. All apps
// share the limits on such changes.
func (a *appPlan) mayCompeteForHosts() bool {
	isOutOfService := func(h *hostPlan) bool {
		return h == nil || !h.reporting || h.Drain != topology.DrainNone || h.obs.Cordon != ""
	}
	for _, c := range a.allCopies() {
		if reason, _ := a.moveReason(c); reason != "" || c.Leaving != "" || c.Relief != nil || isOutOfService(c.host) {
			return true
		}
	}
	if !a.Stopped && !a.Spec.PerHost && len(a.copies) < a.want {
		return true
	}
	return slices.ContainsFunc(a.Homes, func(h state.Home) bool { return isOutOfService(a.view.hostStoringData(&h)) })
}
