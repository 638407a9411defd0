package consensus

import (
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// RescaleTimeouts rescales Raft's timeouts. Call it when the factor that Config.Slowdown returns has changed.
func (n *Node) RescaleTimeouts() {
	if r := n.raft.Load(); r != nil {
		n.timeoutScaler.apply(r, &n.cfg)
	}
}

// isOnlyVoter reports whether this server has a vote, and no other server has one.
func (n *Node) isOnlyVoter(r *raft.Raft) bool {
	var voters []raft.ServerID
	for _, s := range r.GetConfiguration().Configuration().Servers {
		if s.Suffrage == raft.Voter {
			voters = append(voters, s.ID)
		}
	}
	return slices.Equal(voters, []raft.ServerID{raft.ServerID(n.id)})
}

// skipHeartbeatTimeout makes a server that has just started begin an election at once. The only voter would otherwise wait
// up to two timeouts for a leader that cannot exist, while the leases of all hosts run out.
//
// Raft has no call for this, but a follower checks for a missing leader whenever its heartbeat timeout is lowered.
func (n *Node) skipHeartbeatTimeout(r *raft.Raft) {
	normal := r.ReloadableConfig()
	raised := normal
	raised.HeartbeatTimeout *= 2
	raised.ElectionTimeout *= 2
	if err := errors.Join(r.ReloadConfig(raised), r.ReloadConfig(normal)); err != nil {
		n.log.Warn("consensus: change timeouts", "error", err)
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
	mu            sync.Mutex
	wasLastLeader bool
}

func (s *timeoutScaler) apply(r *raft.Raft, cfg *Config) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, id := r.LeaderWithID(); id != "" {
		s.wasLastLeader = r.State() == raft.Leader
	}
	rc := r.ReloadableConfig()
	rc.HeartbeatTimeout, rc.ElectionTimeout = cfg.scaledRaftTimeouts(cfg.Slowdown(), s.wasLastLeader)
	if err := r.ReloadConfig(rc); err != nil {
		cfg.Logger.Warn("consensus: change timeouts", "error", err)
	}
}

// scaledRaftTimeouts returns how long a follower waits for its leader, and a candidate for votes.
func (c *Config) scaledRaftTimeouts(scaleFactor int, wasLastLeader bool) (heartbeat, election time.Duration) {
	base := raft.DefaultConfig()
	heartbeat, election = base.HeartbeatTimeout*time.Duration(c.Timing), base.ElectionTimeout*time.Duration(c.Timing*scaleFactor)
	if !wasLastLeader {
		heartbeat *= time.Duration(scaleFactor)
	}
	return heartbeat, election
}
