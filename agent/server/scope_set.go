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
	"github.com/ganglion-mesh/ganglion/internal/clip"
)

// granted returns the rights of the caller of r as its token has them, before Rights.In.
func granted(r *http.Request, state *topology.State) topology.Rights {
	op, _ := operatorOf(r)
	if t, ok := state.Token(op.ID); ok && t.OfOperator() {
		return t.Terms.Rights
	}
	return rightsOf(r)
}

// operatorAt returns the operator of r with the apps that it covers in a state. Those of a set and
// of a confined token may have changed since the request began.
func operatorAt(r *http.Request, state *topology.State) api.Operator {
	op, _ := operatorOf(r)
	if t, ok := state.Token(op.ID); ok && t.OfOperator() {
		return api.OperatorOf(state, t)
	}
	return op
}

// namedAfter reports whether name is SET or begins with SET-.
func namedAfter(set, name string) bool { return name == set || strings.HasPrefix(name, set+"-") }

// withNewApps returns op with rights for the apps that it may add to its set. Their names keep it
// from the logs and events that the deleted apps of others have left.
func withNewApps(op api.Operator, state *topology.State, apps []intent.App) api.Operator {
	op.Apps = slices.Clone(op.Apps)
	for _, app := range apps {
		if _, exists := state.App(app.Name); op.Set != "" && !exists && namedAfter(op.Set, app.Name) {
			op.Apps = append(op.Apps, app.Name)
		}
	}
	return op
}

// ownsSet reports whether a set is an operator's alone: it covers all its apps, and the token or
// one of its apps is named after the set.
func ownsSet(op api.Operator, state *topology.State, set string) bool {
	named := op.Set == set || op.Set == "" && slices.ContainsFunc(op.Apps, func(app string) bool { return namedAfter(set, app) })
	return set != "" && named && !slices.ContainsFunc(state.Declared(set).Apps, func(a intent.App) bool { return !op.Covers(a.Name) })
}

// permitSet refuses a request that takes apps out of the operator's set or, with a confined token,
// into the set of others. The apps of a set share a network.
func permitSet(op api.Operator, state *topology.State, set string, apps []intent.App) error {
	for _, app := range apps {
		was, exists := state.SetOf(app.Name)
		switch {
		case exists && (set == "" || set == was):
		case op.Set != "" && set != op.Set:
			return api.Errorf(api.CodeDenied, "declare app %s: operator %s may only %s; say --set %s", app.Name, op.Name, op.Rights, op.Set)
		case op.Set == "" && op.Confined && set != "" && !ownsSet(op, state, set):
			return denied(op, "add app "+app.Name+" to the set "+clip.Text(set))
		}
	}
	return nil
}

// mayPrune reports whether an operator of some apps may remove all that a set has, but for the keys
// that stay. A token for apps may not, because another app may enter the set before the commit.
func mayPrune(op api.Operator, state *topology.State, set string, stay []string) bool {
	foreign := func(key string) bool { return !op.Covers(key) && !slices.Contains(stay, key) }
	return op.Set != "" && set == op.Set && !slices.ContainsFunc(topology.KeysOf(state.Declared(set)), foreign)
}

// repeated returns the keys of the backup targets and notifications that the operator's set has
// exactly as in declares them, and of such host blocks of any set.
// So a pipeline can apply the file that an administrator has applied first.
func repeated(op api.Operator, state *topology.State, set string, in intent.Intents) (keys []string) {
	keys = topology.RepeatedHostBlocks(state, in)
	if len(in.BackupTargets)+len(in.Notifies) == 0 || set != op.Set && !ownsSet(op, state, set) {
		return keys
	}
	add := func(one intent.Intents) {
		key := topology.KeysOf(one)[0]
		stored, _ := state.DeclaredAs(key)
		is, _ := json.Marshal(one) // strings and numbers only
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

// ownsSecret reports whether the operator of a set may give a secret to its apps, and set its value.
// That holds if an apply of the set has brought it, or if the request does, and nothing else uses it.
func ownsSecret(op api.Operator, state *topology.State, name string, values map[string][]byte) bool {
	if op.Set == "" || !op.Allows(topology.CanWrite) {
		return false
	}
	x, exists := topology.SecretsOf(state).Get(name)
	if !exists {
		return values[name] != nil && namedAfter(op.Set, name)
	}
	foreign := func(use topology.SecretUse) bool { return !op.Covers(use.App) }
	return x.Owner() == op.Set && !slices.ContainsFunc(topology.SecretUses(state)[name], foreign) && !topology.MeshUses(state, name)
}

// foreignValue returns a secret of a request whose value the caller of r may not set.
func foreignValue(r *http.Request, state *topology.State, values map[string][]byte) (name string, ok bool) {
	if writeMesh.grantedBy(rightsOf(r), "") {
		return "", false
	}
	op := operatorAt(r, state)
	for _, name := range slices.Sorted(maps.Keys(values)) {
		if !ownsSecret(op, state, name, values) {
			return name, true
		}
	}
	return "", false
}
