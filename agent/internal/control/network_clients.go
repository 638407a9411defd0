package control

import (
	"context"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
)

// raiseLevelForNewPorts raises the mesh to state.WriterLevel if the apps have new ports or routes that only this level restricts.
// While a voter runs an earlier release they stay open, and a trouble names them: a refusal would stop deploys during an upgrade.
func raiseLevelForNewPorts(ctx context.Context, tx *transaction, st *state.State, apps []intent.App) error {
	if node := tx.raft.Node(); node == nil || !st.LeavesMoreOpen(apps) || node.UsableFeatureLevel(ctx) < state.WriterLevel {
		return nil
	}
	_, err := tx.commitWithoutKey(ctx, state.Command{SetLevel: &state.RaiseFeatureLevel{Level: state.WriterLevel}})
	return err
}
