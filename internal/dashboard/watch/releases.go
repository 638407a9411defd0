package watch

import (
	"context"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/internal/dashboard/overview"
)

// Releases returns the releases of a project, the newest first. The leader may ask all hosts for their packages.
func Releases(ctx context.Context, mesh *client.Client, project string) ([]overview.Release, error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	list, err := mesh.Releases(ctx, project)
	return overview.DescribeReleases(list), err
}

// PreviewRollback asks the leader what the return of a project to a release would do. It changes nothing.
func PreviewRollback(ctx context.Context, mesh *client.Client, project string, release int) (overview.RollbackPreview, error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	req := api.SetRollbackRequest{Release: release, DryRun: true}
	change, err := mesh.RollbackSet(ctx, project, req)
	if risks := client.RisksOf(err); len(risks) > 0 { // a refusal names only its risks, and not what else would happen
		req.Accept = api.KindsOf(risks)
		change, err = mesh.RollbackSet(ctx, project, req)
	}
	if err != nil {
		return overview.RollbackPreview{}, err
	}
	return overview.DescribeRollback(project, release, change.Response), nil
}
