package reflexer

import (
	"context"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/consensus/planner"
	"github.com/ganglion-mesh/ganglion/gossip"
)

// rosterFor is how long the mesh size from a leader is trusted. After that, only the hosts in
// gossip count.
const rosterFor = 10 * time.Minute

// failureGate is this host's own failure gate (S9). If many hosts look unhealthy, the fault is
// more likely here. It uses gossip and the last roster size from a leader, so that a host that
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
	removed  int // hosts in gossip that were removed, at the last look
	rosterAt time.Time
}

// heard notes how many hosts the roster has.
func (c *failureGate) heard(roster int, now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.roster, c.rosterAt = roster, now
}

// shut reports whether mesh-wide actions are blocked.
func (c *failureGate) shut(now time.Time) bool {
	seen := c.count()
	c.pardon(seen)
	shut := c.judge(seen.alive, seen.alive+len(seen.failed), now)
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, id := range seen.failed {
		c.gate.Blame(id)
	}
	return shut
}

// census counts the hosts in gossip.
type census struct {
	alive   int
	failed  []string // ids
	removed int      // failed hosts that were removed from the mesh; gossip keeps them for a day
}

func (c *failureGate) count() (seen census) {
	for _, m := range c.pool.Members() {
		switch id := m.Tags[mesh.TagHostID]; {
		case m.Status == gossip.StatusAlive:
			seen.alive++
		case m.Status == gossip.StatusLeft:
		case c.revoked(id):
			seen.removed++
		default:
			seen.failed = append(seen.failed, id)
		}
	}
	return seen
}

// pardon takes the hosts that were removed since the last look off the roster and the gate.
func (c *failureGate) pardon(seen census) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.roster -= max(seen.removed-c.removed, 0)
	c.removed = seen.removed
	c.gate.Pardon(seen.alive+len(seen.failed), c.revoked)
}

// judge updates the gate from the counts of gossip, and reports whether it is shut.
func (c *failureGate) judge(alive, hosts int, now time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if now.Sub(c.rosterAt) < rosterFor {
		hosts = max(hosts, c.roster)
	}
	shut, calm := planner.HostGate(hosts, hosts-alive, c.gate.Shut, c.gate.CalmFor(now))
	c.gate.Update(shut, calm, now)
	return shut
}

// run updates the gate on each change in gossip, to track how long it has been calm.
func (c *failureGate) run(ctx context.Context) {
	for {
		changed := c.pool.Changed()
		c.shut(time.Now())
		select {
		case <-ctx.Done():
			return
		case <-changed:
		}
	}
}
