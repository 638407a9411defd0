package programs

import (
	"context"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// This file keeps the names that earlier releases exported.

// Deprecated: Use HostReportSource.
type Reports = HostReportSource

// Deprecated: Use BlockedPrograms.
func (r *Runner) Held(state *topology.State) map[string]bool { return r.BlockedPrograms(state) }

// Deprecated: Use RunAsLeader.
func (r *Runner) Lead(ctx context.Context, node *consensus.Node) { r.RunAsLeader(ctx, node) }

// Deprecated: Use CollectMetrics.
func (r *Runner) Measure(ctx context.Context, state *topology.State, queries []intent.Read, rights topology.Rights) []api.Measure {
	return r.CollectMetrics(ctx, state, queries, rights)
}
