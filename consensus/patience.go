package consensus

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// Slowed applies a new value of Config.Slowdown.
func (n *Node) Slowed() {
	if r := n.raft.Load(); r != nil {
		n.timeoutScaler.apply(r, &n.cfg)
	}
}

// timeoutScaler multiplies Raft's timeouts by Config.Slowdown. A follower that lacks CPU time then does not depose a
// leader that it merely hears late, and such a candidate waits long enough for its votes.
//
// The server that led last keeps the normal follower timeout. Raft derives the heartbeat interval from that timeout,
// and the leader's lease cannot grow. Also, if that server steps down because it was late, it campaigns first, so that
// the hosts keep their connections.
type timeoutScaler struct {
	mu      sync.Mutex
	ledLast bool
}

func (p *timeoutScaler) apply(r *raft.Raft, cfg *Config) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if _, id := r.LeaderWithID(); id != "" {
		p.ledLast = r.State() == raft.Leader
	}
	rc := r.ReloadableConfig()
	rc.HeartbeatTimeout, rc.ElectionTimeout = cfg.timeouts(cfg.Slowdown(), p.ledLast)
	if err := r.ReloadConfig(rc); err != nil {
		cfg.Logger.Warn("consensus: change timeouts", "error", err)
	}
}

// timeouts returns how long a follower waits for its leader, and a candidate for votes.
func (c *Config) timeouts(slowdown int, ledLast bool) (follower, candidate time.Duration) {
	base := raft.DefaultConfig()
	follower, candidate = base.HeartbeatTimeout*time.Duration(c.Timing), base.ElectionTimeout*time.Duration(c.Timing*slowdown)
	if !ledLast {
		follower *= time.Duration(slowdown)
	}
	return follower, candidate
}
