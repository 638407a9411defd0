//go:build linux

package process

import (
	"context"

	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/container"
)

// SecretFiles implements workload.SecretsDriver.
func (d *Driver) SecretFiles() workload.SecretFiles { return d.secrets }

// secretOwners decides which user owns a copy's secret files; it implements secretfiles.Users. This driver assigns uids to
// apps permanently, so Reserve only looks the uid up and Release does nothing.
type secretOwners struct{ dirs workload.Dirs }

func (o secretOwners) Reserve(_ context.Context, spec workload.Spec) (uid, gid int, err error) {
	if spec.Container != nil {
		return container.Owner(spec)
	}
	return o.dirs.FilesOwner(spec)
}

func (secretOwners) Release(context.Context, workload.CopyID) error { return nil }
