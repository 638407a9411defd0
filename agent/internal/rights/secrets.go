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

// OwnsSecret reports whether an existing secret belongs to a project of the operator, and nothing else uses it.
func (n Names) OwnsSecret(secret state.Secret) bool {
	if !n.op.HasProjects() || state.IsInternalSecret(secret.Name) {
		return false
	}
	project := cmp.Or(secret.Set, n.knownProjectOf(secret.Name), n.ProjectOf(secret.Name))
	foreign := func(use state.SecretUse) bool { return !n.op.Holds(use.App) }
	return n.op.CoversProject(project) && !slices.ContainsFunc(n.uses()[secret.Name], foreign) && !state.MeshUses(n.state, secret.Name)
}

// mayUseSecret reports whether the operator may give a secret to an app, and so read it. A secret that does not exist must be
// among the values that the request brings for the project.
func (n Names) mayUseSecret(project, name string, values map[string][]byte) bool {
	if !n.op.Allows(topology.CanOperate) {
		return false
	}
	if secret, exists := state.SecretsOf(n.state).Get(name); exists {
		return n.OwnsSecret(secret)
	}
	return values[name] != nil && n.mayCreate(project, name)
}

// ForbiddenSecretValue checks the secrets whose values an apply brings. It returns the name of the first one that is not the
// caller's, if there is one.
func (c Caller) ForbiddenSecretValue(state *state.State, req api.ApplyRequest) (name string, ok bool) {
	if WriteMesh.grantedBy(c.Rights(), "") {
		return "", false
	}
	names := NamesOf(c.operatorIn(state), state)
	for _, name := range slices.Sorted(maps.Keys(req.Secrets)) {
		if !names.op.Allows(topology.CanWrite) || !names.mayUseSecret(req.Set, name, req.Secrets) {
			return name, true
		}
	}
	return "", false
}

// CheckSecretChange refuses to set, delete, roll out or roll back a secret, unless it belongs to a project of the caller.
// project is the one that the request names, if any.
func (c Caller) CheckSecretChange(st *state.State, verb, project, name string) error {
	if !c.Rights().Scoped() {
		return nil
	}
	names, request := NamesOf(c.operatorIn(st), st), verb+" secret "+clip.Text(name)
	secret, exists := state.SecretsOf(st).Get(name)
	if project != "" && !names.op.CoversProject(project) ||
		exists && !names.OwnsSecret(secret) || !exists && !names.mayTake(cmp.Or(project, names.ProjectOf(name)), name) {
		return c.OutOfScope(request)
	}
	for _, use := range names.uses()[name] {
		if !names.op.Covers(use.App) {
			return api.Errorf(api.CodeDenied, "%s: app %s uses it, whose %s, and the token of operator %s is confined; change the secret with more rights",
				request, use.App, names.op.Withheld[use.App], names.op.Name)
		}
	}
	return nil
}

// CheckPlannedSecrets is CheckSecretChange for the values of an apply that differ from the current ones.
func (c Caller) CheckPlannedSecrets(st *state.State, project string, planned map[string]state.SecretValue) error {
	for _, name := range slices.Sorted(maps.Keys(planned)) {
		if secret, exists := state.SecretsOf(st).Get(name); exists && planned[name].Version != secret.Current {
			if err := c.CheckSecretChange(st, "change", project, name); err != nil {
				return err
			}
		}
	}
	return nil
}

// findNewlyUsedSecret returns a secret that the next version of an app would newly get and that the operator does not own. A
// secret is new if neither the declared nor the stable version uses it. The operator could read such a secret by having the
// app print it.
//
// A secret that holds a TLS certificate and its key never counts as the operator's own, even if the app has a route for that
// domain. The mesh can issue certificates for domains that other apps serve, so the operator could use the key to
// impersonate those apps.
func findNewlyUsedSecret(stored state.App, next intent.App, owns func(string) bool) (name string, ok bool) {
	for name, use := range next.Secrets {
		name = state.StoredSecret(name, use)
		_, declared := state.PinnedSecretVersion(stored.Spec, name)
		if _, stable := state.PinnedSecretVersion(stored.Versions[stored.Stable], name); !declared && !stable && (state.IsInternalSecret(name) || !owns(name)) {
			return name, true
		}
	}
	return "", false
}
