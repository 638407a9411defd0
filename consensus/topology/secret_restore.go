package topology

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/intent"
)

// Reseal returns a saved value under a wrapping key of the present mesh. It returns the value
// without Key and Sealed if no known key opens it.
type Reseal func(name string, saved SecretValue) SecretValue

// WithSecrets returns c with only the secrets that present lacks or has lost, and the names of
// those that stay lost. readable reports whether the mesh has the key of a value.
//
// A secret that present can read keeps its value, because the services that accept it do not go
// back with the snapshot. Saved apps are bound to that value.
func (c Restore) WithSecrets(present *State, readable func(SecretValue) bool, reseal Reseal) (_ Restore, lost []string) {
	saved, restored := c.Secrets, map[string]bool{}
	c.Secrets = nil
	for _, x := range saved {
		have, ok := present.secrets.Get(x.Name)
		if v, _ := have.Value(have.Current); ok && readable(v) {
			continue
		}
		x.Values = slices.Clone(x.Values)
		for i, v := range x.Values {
			x.Values[i] = reseal(x.Name, v)
		}
		if v, _ := x.Value(x.Current); v.Key == "" {
			if OwnSecret(x.Name) { // the leader replaces it
				continue
			}
			if lost = append(lost, x.Name); ok {
				continue
			}
		}
		c.Secrets, restored[x.Name] = append(c.Secrets, x), true
	}
	c.Apps = slices.Clone(c.Apps)
	for i, a := range c.Apps {
		c.Apps[i] = reboundSaved(present, a, restored)
	}
	return c, lost
}

// reboundSaved returns a saved app with the values of present, except for restored secrets.
func reboundSaved(present *State, a App, restored map[string]bool) App {
	now, _ := present.App(a.Spec.Name)
	differs := false
	rebind := func(name string, version int) int {
		if restored[name] {
			return version
		}
		to := present.secrets.inUse(now, name)
		differs = differs || to != version
		return to
	}
	for _, version := range []string{a.Version, a.Stable} {
		bound(a.Versions[version], rebind)
	}
	if !differs {
		return a
	}
	a.Spec = bound(a.Spec, rebind)
	version := present.VersionOf(a.Spec)
	if a.Job.Run.Version == a.Version { // a one-shot that has run does not run again
		a.Job.Run.Version = version
	}
	a.Version, a.Stable, a.History, a.Signed = version, "", nil, nil
	a.Versions = map[string]intent.App{a.Version: a.Spec}
	return a
}

// restore stores the secrets of a Restore.
func (ed *secretEditor) restore(saved []Secret) *Rejected {
	for _, x := range saved {
		have, _ := ed.state.secrets.Get(x.Name)
		x.Last = max(x.Last, have.Last)
		if r := ed.store(x); r != nil {
			return r
		}
	}
	return nil
}
