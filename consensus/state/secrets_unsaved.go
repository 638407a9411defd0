package state

import (
	"maps"
	"slices"
)

// SecretsMissingFromBackups returns the secrets that backed-up data may need, and that would be lost with the mesh. It returns
// none if a target backs up the mesh.
//
// The mesh cannot know which secret is a key. It counts those of an app with a backup, and each generated one in use, because
// an app may encrypt what it stores in the database of another. A value that came with an apply is in the user's files.
func SecretsMissingFromBackups(s *State) []string {
	targets := s.BackupTargets()
	if len(targets) == 0 || slices.ContainsFunc(targets, func(t BackupTarget) bool { return t.Spec.Mesh != nil }) {
		return nil
	}

	missing, anyBackup := map[string]bool{}, false
	for e := range s.AppEntries() {
		_, backedUp := e.Spec.Backup()
		anyBackup = anyBackup || backedUp
		for name, use := range e.Spec.Secrets {
			secret, _ := s.secrets.Get(name)
			if v, ok := secret.Value(secret.Current); ok && use.Certificate == "" && (v.Generated || backedUp && !v.Declared) {
				missing[name] = true
			}
		}
	}
	if !anyBackup {
		return nil
	}
	return slices.Sorted(maps.Keys(missing))
}
