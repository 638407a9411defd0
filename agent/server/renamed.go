package server

import (
	"context"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/intent"
)

// This file keeps the names that earlier releases exported.

// Deprecated: Use CheckPortAndAddressConflicts.
func CheckPublished(state *topology.State, members func() []gossip.Member, intents intent.Intents) error {
	return CheckPortAndAddressConflicts(state, members, intents)
}

// Deprecated: Use AgentRequestHandler.
type Grants = AgentRequestHandler

// Deprecated: Use DiscoveryTableSource.
type Names = DiscoveryTableSource

// Deprecated: Use AuthorizeDeclarations.
func Permit(op api.Operator, state *topology.State, intents intent.Intents) error {
	return AuthorizeDeclarations(op, state, intents)
}

// Deprecated: Use MeshOverview.
func (s *Server) Describe(ctx context.Context, state *topology.State) (api.Mesh, []api.Host, []topology.AppStatus) {
	return s.MeshOverview(ctx, state)
}

// Deprecated: Use ResourceUsageMeter.
type Usage = ResourceUsageMeter
