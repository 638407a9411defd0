package reflexer

import (
	"context"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/consensus/planner"
	"github.com/ganglion-mesh/ganglion/gossip"
)

// rosterTTL is how long the mesh size that a leader reported is trusted. After that, only the hosts in gossip count.
const rosterTTL = 10 * time.Minute

// failureGate is this host's own failure gate (S9). It blocks mesh-wide actions when many hosts look unhealthy, because the
// fault is then more likely on this host. It uses gossip and the last roster size from a leader, so that a host that
// restarts alone does not take itself for the whole mesh. It is safe for concurrent use.
type failureGate struct {
	pool interface {
		Members() []gossip.Member
		Changed() <-chan struct{}
	}
	revoked func(hostID string) bool // reports whether a host was removed from the mesh

	mu       sync.Mutex
	gate     mesh.FailureGate
	roster   int
	removed  int // hosts in gossip that were removed from the mesh, at the last count
	rosterAt time.Time
}

// setRosterSize records the number of hosts in the mesh, as a leader has reported it.
func (g *failureGate) setRosterSize(roster int, now time.Time) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.roster, g.rosterAt = roster, now
}

// blocksMeshWideActions updates the gate from gossip, and reports whether mesh-wide actions are blocked.
func (g *failureGate) blocksMeshWideActions(now time.Time) bool {
	seen := g.countHosts()
	g.forgetRemovedHosts(seen)
	shut := g.update(seen.alive, seen.alive+len(seen.failed), now)
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, id := range seen.failed {
		g.gate.Blame(id)
	}
	return shut
}

// hostCounts counts the hosts in gossip by their state.
type hostCounts struct {
	alive   int
	failed  []string // IDs of the failed hosts that still belong to the mesh
	removed int      // failed hosts that were removed from the mesh; gossip keeps them for a day
}

func (g *failureGate) countHosts() (seen hostCounts) {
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
func (g *failureGate) forgetRemovedHosts(seen hostCounts) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.roster -= max(seen.removed-g.removed, 0)
	g.removed = seen.removed
	g.gate.Pardon(seen.alive+len(seen.failed), g.revoked)
}

// update updates the gate from the counts of gossip, and reports whether it is shut.
func (g *failureGate) update(alive, hosts int, now time.Time) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if now.Sub(g.rosterAt) < rosterTTL {
		hosts = max(hosts, g.roster)
	}
	shut, calm := planner.HostGate(hosts, hosts-alive, g.gate.Shut, g.gate.CalmFor(now))
	g.gate.Update(shut, calm, now)
	return shut
}

// run updates the gate on each change in gossip, so that the gate knows how long the mesh has been healthy.
func (g *failureGate) run(ctx context.Context) {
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
