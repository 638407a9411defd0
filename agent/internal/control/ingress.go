package control

import (
	"context"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
)

// deleteIngress resets the ingress to its defaults.
func (ctl *Control) deleteIngress(ctx context.Context, tx *transaction, _ None) (api.ApplyResponse, error) {
	return deleteDeclaration(ctx, tx, intent.ChangeIngress, intent.IngressName, state.Command{DeleteIngress: &state.DeleteIngress{}})
}
