package client

import (
	"context"

	"github.com/ganglion-mesh/ganglion/agent/api"
)

// checkPublishedPorts asks the leader for a plan if the deployment publishes a port, so that a port conflict is refused
// before any upload. Other failures are left to the steps that follow.
func (dep *Deployment) checkPublishedPorts(ctx context.Context) error {
	publishes := false
	for _, app := range dep.decl.Intents.Apps {
		for _, p := range app.EffectivePorts() {
			publishes = publishes || p.Publish != ""
		}
	}
	if !publishes {
		return nil
	}
	_, err := dep.dryRun(ctx)
	if code := api.CodeOf(err); code == api.CodeInvalid || code == api.CodeRejected {
		return err
	}
	return nil
}
