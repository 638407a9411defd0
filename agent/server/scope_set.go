package server

import (
	"bytes"
	"encoding/json"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
)

// tokenRights returns the caller's rights as stored in its token, before Rights.In resolves them to the current apps.
func tokenRights(r *http.Request, state *topology.State) topology.Rights {
	op, _ := operatorOf(r)
	if t, ok := state.Token(op.ID); ok && t.OfOperator() {
		return t.Terms.Rights
	}
	return rightsOf(r)
}

// operatorWithCurrentApps returns the operator of r, with the apps that its token covers in state. For a token that is
// limited to a set, or confined, those apps may have changed since the request began.
func operatorWithCurrentApps(r *http.Request, state *topology.State) api.Operator {
	op, _ := operatorOf(r)
	if t, ok := state.Token(op.ID); ok && t.OfOperator() {
		return api.OperatorOf(state, t)
	}
	return op
}

// isNamedAfter reports whether name equals set, or begins with set and a hyphen.
func isNamedAfter(set, name string) bool { return name == set || strings.HasPrefix(name, set+"-") }

// withRightsForNewApps returns op with rights for the new apps that it may add to its set. They must be named after the set, so
// that op cannot read the logs and events left by other operators' deleted apps.
func withRightsForNewApps(op api.Operator, state *topology.State, apps []intent.App) api.Operator {
	op.Apps = slices.Clone(op.Apps)
	for _, app := range apps {
		if _, exists := state.App(app.Name); op.Set != "" && !exists && isNamedAfter(op.Set, app.Name) {
			op.Apps = append(op.Apps, app.Name)
		}
	}
	return op
}

// ownsSet reports whether a set belongs to an operator alone. The operator must cover all apps of the set, and its token
// must be for that set or for an app that is named after the set.
func ownsSet(op api.Operator, state *topology.State, set string) bool {
	named := op.Set == set || op.Set == "" && slices.ContainsFunc(op.Apps, func(app string) bool { return isNamedAfter(set, app) })
	return set != "" && named && !slices.ContainsFunc(state.Declared(set).Apps, func(a intent.App) bool { return !op.Covers(a.Name) })
}

// checkSetMembershipAccess refuses a request that takes apps out of the operator's set. For a confined token, it also refuses to add
// apps to another operator's set, because the apps of a set share a network.
func checkSetMembershipAccess(op api.Operator, state *topology.State, set string, apps []intent.App) error {
	for _, app := range apps {
		was, exists := state.SetOf(app.Name)
		switch {
		case exists && (set == "" || set == was):
		case op.Set != "" && set != op.Set:
			return api.Errorf(api.CodeDenied, "declare app %s: operator %s may only %s; say --set %s", app.Name, op.Name, op.Rights, op.Set)
		case op.Set == "" && op.Confined && set != "" && !ownsSet(op, state, set):
			return deniedError(op, "add app "+app.Name+" to the set "+clip.Text(set))
		}
	}
	return nil
}

// mayPrune reports whether an operator with limited rights may remove all declarations of a set, except those whose keys are
// listed in stay. That needs a token for the set itself. A token for named apps is not enough, because another app could
// enter the set before the commit.
func mayPrune(op api.Operator, state *topology.State, set string, stay []string) bool {
	foreign := func(key string) bool { return !op.Covers(key) && !slices.Contains(stay, key) }
	return op.Set != "" && set == op.Set && !slices.ContainsFunc(topology.KeysOf(state.Declared(set)), foreign)
}

// unchangedSharedIntentKeys returns the keys of the non-app declarations that the request repeats exactly as they are
// stored. It considers the backup targets and notifications of the operator's set, and the host blocks of any set. Allowing
// those lets a pipeline apply the same file that an administrator has applied first.
func unchangedSharedIntentKeys(op api.Operator, state *topology.State, set string, in intent.Intents) (keys []string) {
	keys = topology.RepeatedHostBlocks(state, in)
	if len(in.BackupTargets)+len(in.Notifies) == 0 || set != op.Set && !ownsSet(op, state, set) {
		return keys
	}
	add := func(one intent.Intents) {
		key := topology.KeysOf(one)[0]
		stored, _ := state.DeclaredAs(key)
		is, _ := json.Marshal(one) // cannot fail, because these declarations have only strings and numbers
		was, _ := json.Marshal(stored)
		if owner, _ := state.SetOf(key); set != "" && owner == set && bytes.Equal(is, was) {
			keys = append(keys, key)
		}
	}
	for i := range in.BackupTargets {
		add(intent.Intents{BackupTargets: in.BackupTargets[i : i+1]})
	}
	for i := range in.Notifies {
		add(intent.Intents{Notifies: in.Notifies[i : i+1]})
	}
	return keys
}

// ownsSecret reports whether the operator of a set may give a secret to its apps, and set the secret's value. The secret
// must have been created by an apply of that set, or by this request, and nothing outside the set may use it.
func ownsSecret(op api.Operator, state *topology.State, name string, values map[string][]byte) bool {
	if op.Set == "" || !op.Allows(topology.CanWrite) {
		return false
	}
	x, exists := topology.SecretsOf(state).Get(name)
	if !exists {
		return values[name] != nil && isNamedAfter(op.Set, name)
	}
	foreign := func(use topology.SecretUse) bool { return !op.Covers(use.App) }
	return x.Owner() == op.Set && !slices.ContainsFunc(topology.SecretUses(state)[name], foreign) && !topology.MeshUses(state, name)
}

// forbiddenSecretValue returns the name of a secret in values whose value the caller of r may not set, if there is one.
func forbiddenSecretValue(r *http.Request, state *topology.State, values map[string][]byte) (name string, ok bool) {
	if writeMesh.grantedBy(rightsOf(r), "") {
		return "", false
	}
	op := operatorWithCurrentApps(r, state)
	for _, name := range slices.Sorted(maps.Keys(values)) {
		if !ownsSecret(op, state, name, values) {
			return name, true
		}
	}
	return "", false
}
