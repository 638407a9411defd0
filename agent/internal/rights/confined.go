package rights

import (
	"cmp"
	"maps"
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
)

// authorizeUnprivilegedApp enforces the limits of a "confined" token, which may deploy only unprivileged apps. It rejects an app that
// would gain privileges on a host, or could intercept connections meant for other apps. For other tokens it returns nil.
func authorizeUnprivilegedApp(op api.Operator, st *state.State, project string, app intent.App, requestApps []intent.App) error {
	if !op.Confined {
		return nil
	}
	if err := authorizeUnprivilegedSpec(op, st, app, requestApps); err != nil {
		return err
	}

	stored, _ := st.App(app.Name)
	for _, name := range slices.Sorted(maps.Keys(app.Ports)) {
		p, had := app.Ports[name], stored.Spec.Ports[name]
		same := p.Publish == had.Publish && p.Count == had.Count && p.Protocol == had.Protocol
		if p.Publish != "" && p.Published().Port() < state.FirstUnprivilegedPort && !same {
			return hostPrivilegeDeniedError(op, app, state.PrivilegedSetting{
				Field: "ports." + name + ".publish", Does: "takes a port below 1024 of the hosts", Way: "use a higher port, or a route",
			})
		}
	}

	external := slices.ContainsFunc(slices.Collect(maps.Values(app.Networks)), func(n intent.Network) bool { return n.External })
	if field := fieldThatAddsDNSName(stored.Spec, app); field != "" && (external || !ownsProject(op, st, cmp.Or(project, stored.Set, op.Set))) {
		return hostPrivilegeDeniedError(op, app, state.PrivilegedSetting{
			Field: field, Does: "changes a name in a network with apps of others", Way: "apply the app in a set of its own",
		})
	}
	return nil
}

// unchangedPrivilegedApps returns the privileged apps of a confined token that a request declares or keeps as they are. The
// version of an app stands for its packages, its files and the values of its secrets. An app that has failed does not count,
// because the apply would run it again.
func unchangedPrivilegedApps(op api.Operator, st *state.State, req api.ApplyRequest, apps []intent.App) []string {
	return slices.DeleteFunc(slices.Clone(op.Privileged), func(name string) bool {
		stored, _ := st.App(name)
		if !op.Holds(name) || cmp.Or(req.Set, stored.Set) != stored.Set || slices.Contains(req.AwaitData, name) {
			return true
		}
		i := slices.IndexFunc(apps, func(a intent.App) bool { return a.Name == name })
		if i < 0 {
			return !slices.Contains(req.Keep, name)
		}
		return stored.TriesAgain() || st.VersionOf(apps[i]) != stored.Version ||
			len(state.Changes(st, state.PutIntents{Intents: intent.Intents{Apps: apps[i : i+1]}})) > 0
	})
}

// authorizeUnprivilegedSpec rejects an app spec that needs privileges on a host, if the operator's token may deploy only
// unprivileged apps. It also checks the app's dependencies. Both apply and rollback use it.
func authorizeUnprivilegedSpec(op api.Operator, st *state.State, app intent.App, requestApps []intent.App) error {
	if !op.Confined {
		return nil
	}
	if right, has := state.FindPrivilegedSetting(st, app, requestApps); has {
		return hostPrivilegeDeniedError(op, app, right)
	}
	if stored, exists := st.App(app.Name); exists && state.MixesContainerAndNative(stored.Spec, app) {
		return hostPrivilegeDeniedError(op, app, state.PrivilegedSetting{
			Field: "run.image", Does: "passes the app's files between an image and a program of the hosts", Way: "delete the app first",
		})
	}
	return authorizeAppDependencies(op, st, app)
}

// authorizeAppDependencies rejects a new dependency on an app outside the operator's rights, if the mesh has the setting
// confined_reach=own. Declaring a dependency opens network access to that app, so it would bypass the isolation.
func authorizeAppDependencies(op api.Operator, st *state.State, app intent.App) error {
	if state.TrustBoundariesOf(st).ConfinedReach != topology.BoundaryOwn {
		return nil
	}
	stored, _ := st.App(app.Name)
	had := slices.Concat(stored.Spec.After, referredApps(stored.Spec), referredApps(stored.Versions[stored.Stable]))
	for _, other := range slices.Concat(app.After, referredApps(app)) {
		if !op.Holds(other) && !slices.Contains(had, other) {
			return deniedError(op, "let app "+app.Name+" refer to or start after app "+clip.Text(other)+" (confined_reach=own)")
		}
	}
	return nil
}

func referredApps(app intent.App) (names []string) {
	for _, ref := range app.References() {
		names = append(names, ref.App)
	}
	return names
}

// fieldThatAddsDNSName compares two specs of an app. It returns the name of a field that gives the app a new short DNS
// name or adds it to a network, or "" if there is none.
func fieldThatAddsDNSName(oldSpec, newSpec intent.App) string {
	if newSpec.Service != oldSpec.Service && newSpec.Service != "" {
		return "service"
	}
	if len(newSpec.Networks) == 0 && len(oldSpec.Networks) > 0 {
		return "networks" // an app without networks joins the default network
	}
	for _, name := range slices.Sorted(maps.Keys(newSpec.Networks)) {
		had, joined := oldSpec.Networks[name]
		if !joined || slices.ContainsFunc(newSpec.Networks[name].Aliases, func(alias string) bool { return !slices.Contains(had.Aliases, alias) }) {
			return "networks." + name
		}
	}
	return ""
}

func hostPrivilegeDeniedError(op api.Operator, app intent.App, right state.PrivilegedSetting) error {
	return api.Errorf(api.CodeDenied, "app.%s.%s: it %s, and the token of operator %s is confined; %s",
		app.Name, clip.Text(right.Field), right.Does, op.Name, cmp.Or(right.Way, "remove it, or apply the app with more rights"))
}

// explainExcludedApp returns an addition to an access error, such as ", but not app web, whose ...". It explains that a
// token restricted to unprivileged apps cannot change a privileged one. It returns "" if there is no such app.
func explainExcludedApp(op api.Operator) string {
	for _, app := range slices.Sorted(maps.Keys(op.Withheld)) {
		if op.Holds(app) {
			return ", but not app " + app + ", whose " + op.Withheld[app]
		}
	}
	return ""
}
