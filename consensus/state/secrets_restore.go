package state

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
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
func (r Restore) WithSecrets(current *State, canDecrypt func(SecretValue) bool, reseal Reseal) (_ Restore, lost []string) {
	saved, restored := r.Secrets, map[string]bool{}
	r.Secrets = nil
	for _, x := range saved {
		existing, ok := current.secrets.Get(x.Name)
		if v, _ := existing.Value(existing.Current); ok && canDecrypt(v) {
			continue
		}
		x.Values = slices.Clone(x.Values)
		for i, v := range x.Values {
			x.Values[i] = reseal(x.Name, v)
		}
		if v, _ := x.Value(x.Current); v.Key == "" {
			if IsInternalSecret(x.Name) { // the leader replaces a lost certificate or key of the mesh by itself
				continue
			}
			if lost = append(lost, x.Name); ok {
				continue
			}
		}
		r.Secrets, restored[x.Name] = append(r.Secrets, x), true
	}

	r.Apps = slices.Clone(r.Apps)
	for i, a := range r.Apps {
		r.Apps[i] = withCurrentSecretVersions(current, a, restored)
	}
	return r, lost
}

// withCurrentSecretVersions changes an app from a snapshot to use the present state's versions of its secrets. Secrets that are
// themselves being restored keep their saved versions.
func withCurrentSecretVersions(current *State, a App, restoredSecrets map[string]bool) App {
	currentApp, _ := current.App(a.Spec.Name)
	differs := false
	rebind := func(name string, version int) int {
		if restoredSecrets[name] {
			return version
		}
		to := current.secrets.versionInUse(currentApp, name)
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
	version := current.VersionOf(a.Spec)
	if a.Job.Run.Version == a.Version { // a one-shot that has run does not run again
		a.Job.Run.Version = version
	}
	a.Version, a.Stable, a.History, a.Signed = version, "", nil, nil
	a.Versions = map[string]intent.App{a.Version: a.Spec}
	return a
}

// restore stores the secrets that a Restore command carries.
func (ed *secretEditor) restore(saved []Secret) *topology.Rejected {
	for _, x := range saved {
		existing, _ := ed.state.secrets.Get(x.Name)
		x.Last = max(x.Last, existing.Last)
		if r := ed.store(x); r != nil {
			return r
		}
	}
	return nil
}
