package control

import (
	"context"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

func (ctl *Control) surveyQuorum(context.Context, *transaction, None) (peerapi.Survey, error) {
	return ctl.cfg.Quorum.LocalStateForRecovery()
}

// recoverQuorum recovers a lost quorum on this host. It fails with quorum.NewerLogElsewhereError if another host has a more
// complete Raft log.
func (ctl *Control) recoverQuorum(ctx context.Context, tx *transaction, req api.QuorumRequest) (api.QuorumPlan, error) {
	return ctl.cfg.Quorum.Recover(ctx, req, tx.caller.Name())
}
