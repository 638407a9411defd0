package server

import (
	"cmp"
	"net/http"
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/clip"
)

// permitGroup refuses a specification by which an app would reach another operator's app: its files,
// its network namespace or its host. An app keeps the ties that it has.
func permitGroup(op api.Operator, state *topology.State, next intent.App) error {
	stored, _ := state.App(next.Name)
	for _, partner := range newPartners(stored, next) {
		if other := uncoveredMember(op.Rights, state, partner); other != "" {
			return denied(op, "put app "+next.Name+" into a group with app "+clip.Text(other))
		}
		if other := uncoveredMember(op.Rights, state, next.Name); other != "" && !slices.Contains(state.Group(next.Name).Apps, partner) {
			return denied(op, "put app "+clip.Text(partner)+" into a group with app "+other)
		}
	}
	was, is := stored.Spec.Place, next.Place
	if !slices.Equal(was.Require, is.Require) || !slices.Equal(was.NamedHosts(), is.NamedHosts()) || was.Workers != is.Workers {
		if other := uncoveredMember(op.Rights, state, next.Name); other != "" {
			return denied(op, "change the hosts of app "+next.Name+", which would move app "+other+" of its group")
		}
	}
	return nil
}

// newPartners returns the apps from which next takes more than the declared or the stable version does.
func newPartners(stored topology.App, next intent.App) (apps []string) {
	had := []intent.App{stored.Spec, stored.Versions[stored.Stable]}
	for _, name := range next.Place.With {
		if !slices.Contains(stored.Spec.Place.With, name) {
			apps = append(apps, name)
		}
	}
	if owner := next.Run.NetworkApp(); owner != "" && !slices.ContainsFunc(had, func(a intent.App) bool { return a.Run.NetworkApp() == owner }) {
		apps = append(apps, owner)
	}
	for name, v := range next.Volumes {
		same := func(a intent.App) bool {
			old := a.Volumes[name]
			return old.From == v.From && old.Subdir == v.Subdir && (v.ReadOnly || !old.ReadOnly)
		}
		if lender, _, ok := v.Lender(name); ok && lender != next.Name && !slices.ContainsFunc(had, same) {
			apps = append(apps, lender)
		}
	}
	slices.Sort(apps)
	return apps
}

// uncoveredMember returns an app, or a member of its group, that rights do not cover; or "".
func uncoveredMember(has topology.Rights, state *topology.State, app string) string {
	members := cmp.Or(state.Group(app), &topology.Group{Apps: []string{app}}).Apps
	if i := slices.IndexFunc(members, func(name string) bool { return !has.Covers(name) }); i >= 0 {
		return members[i]
	}
	return ""
}

// checkGroupCovered refuses a request that stops or moves a group with an app beyond the caller's rights.
func checkGroupCovered(r *http.Request, state *topology.State, verb, app string) error {
	if other := uncoveredMember(rightsOf(r), state, app); other != "" {
		return outOfScope(r, verb+" "+clip.Text(app)+" together with app "+clip.Text(other)+" of its group")
	}
	return nil
}

// checkTiesOf is permitGroup, permitVersion and permitBackupChange for the version that a rollback returns to.
func checkTiesOf(r *http.Request, state *topology.State, stored topology.App, made intent.App) error {
	op, _ := operatorOf(r)
	if !op.Scoped() {
		return nil
	}
	made.Name, made.Place, made.After = stored.Spec.Name, stored.Spec.Place, stored.Spec.After
	return cmp.Or(permitGroup(op, state, made), permitVersion(op, state, made, nil), permitBackupChange(op, stored.Spec, stored.Spec.WithVolumesOf(made)))
}
