// Package mesh connects one host to the other hosts of its mesh: its identity and
// address, connections, gossip tags, its Raft server, and the route to the leader.
// The roles of the agent (leader, reflexer, server) build on it.
package mesh

import (
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/gossip"
)

// Membership bundles this host's connections to its mesh, which every role of the agent needs. Each field is safe for
// concurrent use.
type Membership struct {
	Self   *Self
	Pool   *gossip.Pool
	Links  *HostConnections
	Raft   *LocalRaftServer
	Router *Router
	Roster *Roster
	Pace   AdaptiveTiming
}

// Assignments is the source of this host's assignments.
type Assignments interface {
	// Current returns the last accepted assignments. It never blocks.
	Current() state.HostAssignments
}
