package consensus

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// Slowed rescales Raft's timeouts. Call it when the factor that Config.Slowdown returns has changed.
func (n *Node) Slowed() {
	if r := n.raft.Load(); r != nil {
		n.timeoutScaler.apply(r, &n.cfg)
	}
}

// timeoutScaler multiplies Raft's timeouts by Config.Slowdown while this server lacks CPU time. As a follower, the server
// then does not start an election just because it processes heartbeats late. As a candidate, it waits long enough for its
// votes.
//
// The current or most recent leader keeps its normal HeartbeatTimeout. Raft derives the heartbeat interval from it, and
// slower heartbeats would let the fixed leader lease expire. The shorter timeout also lets a deposed leader campaign first.
// If it wins again, the hosts keep their connections to it.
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
