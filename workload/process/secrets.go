//go:build linux

package process

import (
	"context"

	"github.com/ganglion-mesh/ganglion/workload"
	"github.com/ganglion-mesh/ganglion/workload/container"
)

// SecretFiles implements workload.SecretsDriver.
func (d *Driver) SecretFiles() workload.SecretFiles { return d.secrets }

// secretOwners implements secretfiles.Users. An app keeps its private user, so nothing has to
// be reserved.
type secretOwners struct{ dirs workload.Dirs }

func (o secretOwners) Reserve(_ context.Context, spec workload.Spec) (uid, gid int, err error) {
	if spec.Container != nil {
		return container.Owner(spec)
	}
	return o.dirs.FilesOwner(spec)
}

func (secretOwners) Release(context.Context, workload.CopyID) error { return nil }
