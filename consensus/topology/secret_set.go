package topology

import (
	"cmp"
	"slices"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/radix"
)

// This file holds the secrets that travel with an apply. They belong to its set.

// Owner returns the set whose apply may change the secret. It is empty if a user has set the
// current value by hand.
func (x Secret) Owner() string {
	if v, _ := x.Value(x.Current); v.Declared {
		return x.Set
	}
	return ""
}

// Bound returns the intents of c with each secret of an app at the version that is current after c.
func (c PutIntents) Bound(s *State) intent.Intents {
	in := s.secrets.Bind(c.Intents)
	for i, spec := range in.Apps {
		in.Apps[i] = bound(spec, func(name string, version int) int { return cmp.Or(c.Secrets[name].Version, version) })
	}
	return in
}

// secretChanges returns the secrets to which put gives another value.
func secretChanges(s *State, put PutIntents) (list []intent.Change) {
	for _, name := range sortedKeys(put.Secrets) {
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

// declare stores the secrets of an apply. A value that a user has set by hand stays. If the apply
// has the same value, a secret that was the set's before returns to it.
func (ed *secretEditor) declare(c PutIntents) *Rejected {
	for _, name := range sortedKeys(c.Secrets) {
		x, exists := ed.state.secrets.Get(name)
		value := c.Secrets[name]
		same := exists && value.ID == "" && value.Version == x.Current
		switch {
		case c.Set == "":
			return reject(RejectInvalid, "apply secret %s: a secret travels only with a set; name one", Clip(name))
		case x.Set != "" && x.Set != c.Set:
			return reject(RejectConflict, "apply secret %s: it belongs to set %s; rename the secret or the set", name, Clip(x.Set))
		case same && (x.Set == "" || x.Owner() != ""):
			continue
		case exists && !same && x.Owner() == "":
			return reject(RejectConflict, "apply secret %s: a user has set another value by hand; apply that value, or first run ganglion secret set %s with the new one", name, name)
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
	return len(TargetsUsing(s, secret))+len(NotifiesUsing(s, secret)) > 0 || HookUses(s, secret)
}

// expire deletes the secrets of sets that nothing has used for as long as an earlier value is kept.
// Until then, the data of a deleted app may need them.
func (ed *secretEditor) expire(now int64, uses func() map[string][]SecretUse) {
	for x := range radix.Values(ed.state.secrets.tree) {
		next := *x
		if next.Until = 0; x.Owner() != "" && len(uses()[x.Name]) == 0 && !MeshUses(ed.state, x.Name) {
			next.Until = cmp.Or(x.Until, now+retiredFor)
		}
		switch {
		case next.Until != 0 && next.Until <= now:
			ed.state.secrets.tree = remove(ed.state.secrets.tree, x.Name)
		case next.Until != x.Until:
			ed.state.secrets.tree = insert(ed.state.secrets.tree, x.Name, &next)
		}
	}
}
