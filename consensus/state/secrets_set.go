package state

import (
	"cmp"
	"maps"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/radix"
)

// This file handles secrets that are sent along with "ganglion apply", rather than set by hand. Such a secret is owned by
// the project that was applied.

// Owner returns the set of declarations that the secret belongs to; applying that set may change the secret. The result is
// empty if a user has set the current value by hand.
func (secret Secret) Owner() string {
	if v, _ := secret.Value(secret.Current); v.Declared {
		return secret.Set
	}
	return ""
}

// WithSecretVersionsPinned returns the command's declarations, with every secret of every app set to the version that will be current once the
// command is applied.
func (p PutIntents) WithSecretVersionsPinned(s *State) intent.Intents {
	intents := s.secrets.PinCurrentVersions(p.Intents)
	for i, spec := range intents.Apps {
		intents.Apps[i] = withSecretVersions(spec, func(name string, version int) int { return cmp.Or(p.Secrets[name].Version, version) })
	}
	return intents
}

// secretChanges returns a change for each secret that the command adds or gives a new value.
func secretChanges(s *State, put PutIntents) (list []intent.Change) {
	for _, name := range slices.Sorted(maps.Keys(put.Secrets)) {
		change := intent.Change{Op: intent.OpAdd, Kind: intent.ChangeSecret, Name: name, Fields: []intent.FieldChange{}}
		x, exists := s.secrets.Get(name)
		if exists {
			change.Op = intent.OpChange
		}
		if put.Secrets[name].Version != x.Current {
			list = append(list, change)
		}
	}
	return list
}

// storeAppliedSecrets stores the secrets that are sent along with an apply. It never overwrites a value that a user has set
// by hand. If the project that created the secret later sends that same value, the project may manage the secret again from
// then on.
func (ed *secretEditor) storeAppliedSecrets(c PutIntents) *topology.Rejected {
	for _, name := range slices.Sorted(maps.Keys(c.Secrets)) {
		x, exists := ed.state.secrets.Get(name)
		value := c.Secrets[name]
		same := exists && value.ID == "" && value.Version == x.Current
		switch {
		case c.Set == "":
			return reject(topology.RejectInvalid, "apply secret %s: a secret travels only with a set; name one", Clip(name))
		case x.Set != "" && x.Set != c.Set:
			return reject(topology.RejectConflict, "apply secret %s: it belongs to project %s; rename the secret or the project", name, Clip(x.Set))
		case same && (x.Set == "" || x.Owner() != ""):
			continue
		case exists && !same && x.Owner() == "":
			return reject(topology.RejectConflict,
				"apply secret %s: a user has set another value by hand; apply that value, or first run ganglion secret set %s with the new one", name, name)
		}

		if r := ed.put(PutSecret{Name: name, Value: value}); r != nil {
			return r
		}
		x, _ = ed.state.secrets.Get(name)
		x.Set, x.Values = c.Set, slices.Clone(x.Values)
		x.Values[slices.IndexFunc(x.Values, func(v SecretValue) bool { return v.Version == x.Current })].Declared = true
		ed.state.secrets.tree = insert(ed.state.secrets.tree, name, &x)
	}
	return nil
}

// MeshUses reports whether an intent other than an app uses a secret.
func MeshUses(s *State, secret string) bool {
	return len(TargetsUsing(s, secret))+len(NotifiesUsing(s, secret)) > 0 || DNSHookUsesSecret(s, secret)
}

// expireUnusedProjectSecrets garbage-collects the secrets that came with an apply, as opposed to being set by hand. A secret
// is deleted after a week without use. The delay exists because the kept data of a deleted app may still need it.
// A secret with LeftBy gets the same time, but the leader deletes it.
func (ed *secretEditor) expireUnusedProjectSecrets(now int64, uses func() map[string][]SecretUse) {
	for x := range radix.Values(ed.state.secrets.tree) {
		next := *x
		if (x.Owner() != "" || len(x.LeftBy) > 0) && len(uses()[x.Name]) == 0 && !MeshUses(ed.state, x.Name) {
			next.Until = cmp.Or(x.Until, now+retiredSeconds)
		} else {
			next.Until, next.LeftBy = 0, nil
		}
		switch {
		case next.Until != 0 && next.Until <= now && len(next.LeftBy) == 0:
			ed.state.secrets.tree = remove(ed.state.secrets.tree, x.Name)
		case next.Until != x.Until || len(next.LeftBy) != len(x.LeftBy):
			ed.state.secrets.tree = insert(ed.state.secrets.tree, x.Name, &next)
		}
	}
}
