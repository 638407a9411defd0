package topology

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/intent"
)

// Reseal re-encrypts a secret value from a snapshot with a wrapping key of the present mesh. If no known key decrypts
// the value, it returns the value without Key and Sealed.
type Reseal func(name string, saved SecretValue) SecretValue

// WithSecrets decides which of a snapshot's secrets to restore: those that the running mesh lacks or cannot decrypt. It
// returns the command with just these secrets, and the names of any that cannot be recovered from the snapshot either.
//
// Every other secret keeps its current value, and the restored apps are pointed at that value. An old password would not
// work, because the database that accepts it is not rolled back with the snapshot.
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
			if OwnSecret(x.Name) { // the leader replaces a lost certificate or key of the mesh by itself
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
		c.Apps[i] = withPresentSecretVersions(present, a, restored)
	}
	return c, lost
}

// withPresentSecretVersions changes an app from a snapshot to use the present state's versions of its secrets. Secrets that are
// themselves being restored keep their saved versions.
func withPresentSecretVersions(present *State, a App, restored map[string]bool) App {
	now, _ := present.App(a.Spec.Name)
	differs := false
	rebind := func(name string, version int) int {
		if restored[name] {
			return version
		}
		to := present.secrets.versionInUse(now, name)
		differs = differs || to != version
		return to
	}
	for _, version := range []string{a.Version, a.Stable} {
		withSecretVersions(a.Versions[version], rebind)
	}

	if !differs {
		return a
	}

	a.Spec = withSecretVersions(a.Spec, rebind)
	version := present.VersionOf(a.Spec)
	if a.Job.Run.Version == a.Version { // a one-shot that has run does not run again
		a.Job.Run.Version = version
	}
	a.Version, a.Stable, a.History, a.Signed = version, "", nil, nil
	a.Versions = map[string]intent.App{a.Version: a.Spec}
	return a
}

// restore stores the secrets that a Restore command carries.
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
