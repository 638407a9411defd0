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

// operatorWithCurrentApps returns the calling operator, with the list of permitted apps recomputed from the given state.
// That list may have changed since the request was authorized, for example because an app has joined the token's project.
func operatorWithCurrentApps(r *http.Request, state *topology.State) api.Operator {
	op, _ := operatorOf(r)
	if t, ok := state.Token(op.ID); ok && t.OfOperator() {
		return api.OperatorOf(state, t)
	}
	return op
}

// isNamedAfter reports whether a name follows a project's naming scheme. For the project "shop", both "shop" and "shop-db"
// do.
func isNamedAfter(set, name string) bool { return name == set || strings.HasPrefix(name, set+"-") }

// withRightsForNewApps extends a project's token to the apps that the request is about to create. Their names must start
// with the project's name. Logs and events are stored by app name, so a freely chosen name could expose those of someone
// else's deleted app.
func withRightsForNewApps(op api.Operator, state *topology.State, apps []intent.App) api.Operator {
	op.Apps = slices.Clone(op.Apps)
	for _, app := range apps {
		if _, exists := state.App(app.Name); op.Set != "" && !exists && isNamedAfter(op.Set, app.Name) {
			op.Apps = append(op.Apps, app.Name)
		}
	}
	return op
}

// ownsSet reports whether a project, a group of apps that are applied together, belongs entirely to the operator. The
// operator needs rights to every app in it. The token must also name the project, or an app with the project's name as its
// prefix.
func ownsSet(op api.Operator, state *topology.State, set string) bool {
	named := op.Set == set || op.Set == "" && slices.ContainsFunc(op.Apps, func(app string) bool { return isNamedAfter(set, app) })
	return set != "" && named && !slices.ContainsFunc(state.Declared(set).Apps, func(a intent.App) bool { return !op.Covers(a.Name) })
}

// checkSetMembershipAccess restricts which project an operator may put apps into. A token for one project cannot put them
// into another. A token restricted to unprivileged apps cannot add them to someone else's project, because the apps of a
// project share a network.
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

// mayPrune reports whether an operator with limited rights may prune a project, which deletes its declarations that the
// request omits. The operator needs rights to all of its declarations except the kept ones. The token must be for the
// project as a whole: with a token for named apps, someone else's app could join the project before the commit.
func mayPrune(op api.Operator, state *topology.State, set string, stay []string) bool {
	foreign := func(key string) bool { return !op.Covers(key) && !slices.Contains(stay, key) }
	return op.Set != "" && set == op.Set && !slices.ContainsFunc(topology.KeysOf(state.Declared(set)), foreign)
}

// unchangedSharedIntentKeys lists the backup targets, webhooks and host settings that a request contains but does not
// change. A token limited to some apps may submit those, so that a CI pipeline can reapply a file that an administrator has
// applied first. Backup targets and webhooks count only within the operator's own project.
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

// ownsSecret reports whether a user with a token for one project may use a secret and change its value. The secret must have
// been created by that project, possibly in this very request, and nothing outside the project may use it.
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

// forbiddenSecretValue checks the secrets that a request wants to write. It returns the name of the first one that the
// caller may not write, if there is one.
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
