package state

import (
	"iter"
	"slices"

	"github.com/ganglion-mesh/ganglion/internal/lib/radix"
	"github.com/ganglion-mesh/ganglion/internal/spec/naming"
)

// This file marks the secrets that a deleted project leaves behind. The leader deletes them later, because only it learns
// when the hosts no longer keep the project's data.

// markLeftSecrets records the deletion of a project in the secrets that it has used and that have its prefix. before is the
// state that still has the project. expireUnusedProjectSecrets removes the mark from a secret that is in use.
func (ed *secretEditor) markLeftSecrets(before *State, c *PutIntents) {
	if c == nil || !c.Prune || c.Live != nil || !c.Intents.Empty() || len(c.Keep) > 0 || ed.state.level < WriterLevel {
		return
	}

	var apps, otherProjects []string
	used := map[string]bool{}
	for e := range radix.Values(before.apps) {
		switch {
		case e.Set != c.Set && naming.HasPrefix(c.Set, naming.Sanitize(e.Set)):
			otherProjects = append(otherProjects, e.Set) // such as shop-data beside shop
		case e.Set == c.Set && e.Spec.Service != "" && naming.HasPrefix(c.Set, e.Spec.Name):
			apps = append(apps, e.Spec.Name)
			for _, spec := range e.Versions { // order does not matter
				for name, use := range spec.Secrets {
					used[StoredSecret(name, use)] = true
				}
			}
			for _, route := range e.Spec.Routes {
				used[route.Secret()] = true
			}
		}
	}
	for _, n := range before.DeclarationsInSet(c.Set).Notifies {
		used[n.URLSecret], used[n.HeadersSecret] = true, true
	}

	for x := range radix.Values(ed.state.secrets.tree) {
		isOwn := naming.HasPrefix(c.Set, x.Name) && (x.Set == "" || x.Set == c.Set) &&
			!slices.ContainsFunc(otherProjects, func(other string) bool { return naming.HasPrefix(other, x.Name) })
		if isOwn && used[x.Name] {
			next := *x
			next.LeftBy, next.Set = apps, c.Set // or it would pass to a project with a shorter prefix
			ed.state.secrets.tree = insert(ed.state.secrets.tree, x.Name, &next)
		}
	}
}

// LeftByProjects yields the secrets that deleted projects have left behind, sorted by name.
func (secrets Secrets) LeftByProjects() iter.Seq[Secret] {
	return func(yield func(Secret) bool) {
		for x := range radix.Values(secrets.tree) {
			if len(x.LeftBy) > 0 && !yield(*x) {
				return
			}
		}
	}
}
