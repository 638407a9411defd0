package rights

import (
	"cmp"
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/spec"
)

// checkGroupAccess rejects a declaration by which an app would begin to share a volume, a network namespace or a host
// with an app outside the operator's rights. Sharing that already exists stays allowed.
func checkGroupAccess(op api.Operator, state *state.State, newSpec intent.App) error {
	stored, _ := state.App(newSpec.Name)
	for _, partner := range newlyGroupedApps(stored, newSpec) {
		if other := groupMemberOutsideRights(op.Rights, state, partner); other != "" {
			return deniedError(op, "put app "+newSpec.Name+" into a group with app "+clip.Text(other))
		}
		if other := groupMemberOutsideRights(op.Rights, state, newSpec.Name); other != "" && !slices.Contains(state.ColocationGroup(newSpec.Name).Apps, partner) {
			return deniedError(op, "put app "+clip.Text(partner)+" into a group with app "+other)
		}
	}

	oldPlace, newPlace := stored.Spec.Place, newSpec.Place
	if !slices.Equal(oldPlace.Require, newPlace.Require) || !slices.Equal(spec.NamedHosts(oldPlace), spec.NamedHosts(newPlace)) || oldPlace.Workers != newPlace.Workers {
		if other := groupMemberOutsideRights(op.Rights, state, newSpec.Name); other != "" {
			return deniedError(op, "change the hosts of app "+newSpec.Name+", which would move app "+other+" of its group")
		}
	}
	return nil
}

// newlyGroupedApps lists the apps with which an app would begin to share a host, a network namespace or a volume. It
// compares the new spec with the current and the last stable one.
func newlyGroupedApps(stored state.App, newSpec intent.App) (apps []string) {
	oldSpecs := []intent.App{stored.Spec, stored.Versions[stored.Stable]}
	for _, name := range newSpec.Place.With {
		if !slices.Contains(stored.Spec.Place.With, name) {
			apps = append(apps, name)
		}
	}
	if owner := newSpec.Run.NetworkApp(); owner != "" && !slices.ContainsFunc(oldSpecs, func(a intent.App) bool { return a.Run.NetworkApp() == owner }) {
		apps = append(apps, owner)
	}
	for name, v := range newSpec.Volumes {
		same := func(a intent.App) bool {
			old := a.Volumes[name]
			return old.From == v.From && old.Subdir == v.Subdir && (v.ReadOnly || !old.ReadOnly)
		}
		if lender, _, ok := v.Lender(name); ok && lender != newSpec.Name && !slices.ContainsFunc(oldSpecs, same) {
			apps = append(apps, lender)
		}
	}
	slices.Sort(apps)
	return apps
}

// groupMemberOutsideRights returns an app that the rights do not cover, among the given app and the apps that must run on the
// same host (its group). It returns "" if the rights cover them all.
func groupMemberOutsideRights(rights topology.Rights, st *state.State, app string) string {
	members := cmp.Or(st.ColocationGroup(app), &state.ColocationGroup{Apps: []string{app}}).Apps
	if i := slices.IndexFunc(members, func(name string) bool { return !rights.Covers(name) }); i >= 0 {
		return members[i]
	}
	return ""
}

// CheckCoversGroup refuses a request that stops or moves app, if the caller's rights do not cover its whole group.
func (c Caller) CheckCoversGroup(state *state.State, verb, app string) error {
	if other := groupMemberOutsideRights(c.Rights(), state, app); other != "" {
		return c.OutOfScope(verb + " " + clip.Text(app) + " together with app " + clip.Text(other) + " of its group")
	}
	return nil
}

// checkRollbackTarget keeps a rollback from bypassing the limits of the caller's token. The old version must not newly
// share resources with other users' apps, need host privileges that the token forbids, or weaken the app's backup.
func (c Caller) checkRollbackTarget(state *state.State, stored state.App, target intent.App) error {
	op := c.Operator
	if !op.Scoped() {
		return nil
	}
	target.Name, target.Place, target.After = stored.Spec.Name, stored.Spec.Place, stored.Spec.After
	return cmp.Or(checkGroupAccess(op, state, target), authorizeUnprivilegedSpec(op, state, target, nil),
		authorizeBackupChange(op, stored.Spec, spec.WithVolumesOf(stored.Spec, target)))
}
