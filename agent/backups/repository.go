// Package backups opens the restic repositories of backup targets. On the leader it also maintains them: it checks each
// repository, removes old backups, and backs up the mesh's own state.
package backups

import (
	"fmt"
	"maps"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/workload/restic"
)

// Repository builds the restic configuration for a backup target. It calls readSecret for the target's password and storage
// credentials.
func Repository(o topology.TargetOrder, secret func(name string, version int) ([]byte, error), cacheDir string) (restic.Repository, error) {
	values := map[string]string{}
	for _, ref := range o.Secrets {
		value, err := secret(ref.Name, ref.Version)
		if err != nil {
			return restic.Repository{}, fmt.Errorf("open backup target %s: %w", o.Spec.Name, err)
		}
		values[ref.Name] = string(value)
	}

	r := restic.Repository{
		Location: o.Spec.Repository, Password: values[o.Spec.Password], Env: map[string]string{},
		SSHKey: values[o.Spec.SSHKey], KnownHosts: o.Spec.KnownHosts, CacheDir: cacheDir, AppendOnly: o.Spec.AppendOnly,
	}
	if o.Opened {
		r.Known = expectedRepository(o.Spec.Name, o.RepositoryID)
	}
	maps.Copy(r.Env, o.Spec.Env)
	for variable, name := range o.Spec.Secrets {
		r.Env[variable] = values[name]
	}
	return r.WithLogin(), nil
}

// Subject returns the restic.Subject that identifies the backups of a copy. mesh is the name of the copy's mesh.
func Subject(mesh string, key topology.CopyKey) restic.Subject {
	return restic.Subject{Mesh: mesh, Name: key.String()}
}
