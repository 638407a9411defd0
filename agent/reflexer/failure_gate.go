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

	mu       sync.Mutex
	gate     mesh.FailureGate
	roster   int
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
	alive, hosts := c.count()
	return c.judge(alive, hosts, now)
}

// count returns how many hosts gossip calls alive, and how many it knows.
func (c *failureGate) count() (alive, hosts int) {
	for _, m := range c.pool.Members() {
		switch m.Status {
		case gossip.StatusLeft:
			continue
		case gossip.StatusAlive:
			alive++
		}
		hosts++
	}
	return alive, hosts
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
