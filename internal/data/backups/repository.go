// Package backups makes, restores and maintains the backups in the restic repositories of backup targets. On each host,
// Copies backs up the data of copies and mirrors. On the leader, Manager checks each repository, removes old backups, and
// backs up the mesh's own state.
package backups

import (
	"fmt"
	"maps"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/data/restic"
)

// Repository builds the restic configuration for a backup target. It calls readSecret for the target's password and storage
// credentials.
func Repository(target state.TargetOrder, readSecret func(name string, version int) ([]byte, error), cacheDir string) (restic.Repository, error) {
	values := map[string]string{}
	for _, ref := range target.Secrets {
		value, err := readSecret(ref.Name, ref.Version)
		if err != nil {
			return restic.Repository{}, fmt.Errorf("open backup target %s: %w", target.Spec.Name, err)
		}
		values[ref.Name] = string(value)
	}

	r := restic.Repository{
		Location: target.Spec.Repository, Password: values[target.Spec.Password], Env: map[string]string{},
		SSHKey: values[target.Spec.SSHKey], KnownHosts: target.Spec.KnownHosts, CacheDir: cacheDir, AppendOnly: target.Spec.AppendOnly,
	}
	if target.Opened {
		r.Known = expectedRepositoryIdentity(target.Spec.Name, target.RepositoryID)
	}
	maps.Copy(r.Env, target.Spec.Env)
	for variable, name := range target.Spec.Secrets {
		r.Env[variable] = values[name]
	}
	return r.WithCredentialsInURL(), nil
}

// SnapshotSubjectForCopy returns the restic.BackupSource that identifies the backups of a copy. mesh is the name of the copy's mesh.
func SnapshotSubjectForCopy(mesh string, key topology.CopyKey) restic.BackupSource {
	return restic.BackupSource{Mesh: mesh, Name: key.String()}
}
