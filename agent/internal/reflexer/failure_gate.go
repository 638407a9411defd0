package reflexer

import (
	"context"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/planner"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
)

// meshSizeTTL is how long the mesh size that a leader reported is trusted. After that, only the hosts in gossip count.
const meshSizeTTL = 10 * time.Minute

// massFailureGate blocks this host's mesh-wide actions while many other hosts look down, because it is then more likely that
// this host is cut off. It compares the live hosts in gossip with the mesh size that a leader last reported. Gossip alone
// would not do: an isolated host could take itself for the whole mesh. It is safe for concurrent use.
type massFailureGate struct {
	pool interface {
		Members() []gossip.Member
		Changed() <-chan struct{}
	}
	revoked func(hostID string) bool // reports whether a host was removed from the mesh

	mu         sync.Mutex
	gate       mesh.FailureGate
	meshSize   int
	removed    int // hosts in gossip that were removed from the mesh, at the last count
	meshSizeAt time.Time
}

// setMeshSize records the number of hosts in the mesh, as a leader has reported it.
func (g *massFailureGate) setMeshSize(hostCount int, now time.Time) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.meshSize, g.meshSizeAt = hostCount, now
}

// blocksMeshWideActions recounts the failed hosts in gossip. It reports whether so many are down, or recently were, that
// mesh-wide actions must wait.
func (g *massFailureGate) blocksMeshWideActions(now time.Time) bool {
	seen := g.countGossipMembers()
	g.forgetRemovedHosts(seen)
	shut := g.updateAndCheckBlocked(seen.alive, seen.alive+len(seen.failed), now)
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, id := range seen.failed {
		g.gate.RecordUnhealthyHost(id)
	}
	return shut
}

// hostCounts counts the hosts in gossip by their state.
type hostCounts struct {
	alive   int
	failed  []string // IDs of the failed hosts that still belong to the mesh
	removed int      // failed hosts that were removed from the mesh; gossip keeps them for a day
}

func (g *massFailureGate) countGossipMembers() (seen hostCounts) {
	for _, m := range g.pool.Members() {
		switch id := m.Tags[mesh.TagHostID]; {
		case m.Status == gossip.StatusAlive:
			seen.alive++
		case m.Status == gossip.StatusLeft:
		case g.revoked(id):
			seen.removed++
		default:
			seen.failed = append(seen.failed, id)
		}
	}
	return seen
}

// forgetRemovedHosts handles the hosts that were removed from the mesh since the last count. It lowers the known mesh size,
// and stops counting them as unhealthy.
func (g *massFailureGate) forgetRemovedHosts(seen hostCounts) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.meshSize -= max(seen.removed-g.removed, 0)
	g.removed = seen.removed
	g.gate.ForgetRemovedHosts(seen.alive+len(seen.failed), g.revoked)
}

// updateAndCheckBlocked takes the current numbers of live and known hosts, and reports whether too many are down to allow mesh-wide
// actions.
func (g *massFailureGate) updateAndCheckBlocked(aliveHosts, totalHosts int, now time.Time) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if now.Sub(g.meshSizeAt) < meshSizeTTL {
		totalHosts = max(totalHosts, g.meshSize)
	}
	shut, calm := planner.DetectMassFailureByCounts(totalHosts, totalHosts-aliveHosts, g.gate.Shut, g.gate.HostsHealthyFor(now))
	g.gate.Update(shut, calm, now)
	return shut
}

// run recounts the failed hosts on each change in gossip, until ctx ends. That keeps track of how long the mesh has been
// healthy, which decides when blocked actions may resume.
func (g *massFailureGate) run(ctx context.Context) {
	for {
		changed := g.pool.Changed()
		g.blocksMeshWideActions(time.Now())
		select {
		case <-ctx.Done():
			return
		case <-changed:
		}
	}
}
