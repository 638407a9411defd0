package rights

import (
	"maps"
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
)

// ownsSecret reports whether a user with a token for one project may use a secret and change its value. The secret must have
// been created by that project, possibly in this very request, and nothing outside the project may use it.
func ownsSecret(op api.Operator, st *state.State, name string, values map[string][]byte) bool {
	if op.Set == "" || !op.Allows(topology.CanWrite) {
		return false
	}
	x, exists := state.SecretsOf(st).Get(name)
	if !exists {
		return values[name] != nil && HasProjectPrefix(op.Set, name)
	}
	foreign := func(use state.SecretUse) bool { return !op.Covers(use.App) }
	return x.Owner() == op.Set && !slices.ContainsFunc(state.SecretUses(st)[name], foreign) && !state.MeshUses(st, name)
}

// ForbiddenSecretValue checks the secrets that a request wants to write. It returns the name of the first one that the
// caller may not write, if there is one.
func (c Caller) ForbiddenSecretValue(state *state.State, values map[string][]byte) (name string, ok bool) {
	if WriteMesh.grantedBy(c.Rights(), "") {
		return "", false
	}
	op := c.operatorIn(state)
	for _, name := range slices.Sorted(maps.Keys(values)) {
		if !ownsSecret(op, state, name, values) {
			return name, true
		}
	}
	return "", false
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

// CheckSecretRollback refuses to make an earlier value of a secret current, unless the caller may set that value. A token for
// a project may if the value came with an apply of the project, as it may apply that value again.
func (c Caller) CheckSecretRollback(st *state.State, name string, version int) error {
	secret, _ := state.SecretsOf(st).Get(name)
	value, _ := secret.Value(version)
	if _, foreign := c.ForbiddenSecretValue(st, map[string][]byte{name: nil}); foreign || c.Rights().Scoped() && !value.Declared {
		return c.OutOfScope("roll back secret " + clip.Text(name))
	}
	return nil
}
