package keys

import (
	"context"
	"math/rand/v2"
	"strconv"
	"time"

	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
)

// failedServerProbeInterval is how often the leader probes one of the Raft servers that seem to be down, in case "ganglion recover" has
// formed a new quorum there.
const failedServerProbeInterval = 30 * time.Second

// WatchForQuorumRecovery ends a split brain after "ganglion recover": it stops this host's Raft server if a new quorum was formed
// without it. It has to search actively, because the old voters may still have a working leader of their own. Gossip is only
// a hint. The server is stopped only on a reply signed by the mesh's CA. WatchForQuorumRecovery runs until ctx ends.
func (mgr *Manager) WatchForQuorumRecovery(ctx context.Context) error {
	m := mgr.cfg.Mesh
	for next := time.Now().Add(failedServerProbeInterval); ctx.Err() == nil; {
		moved := m.Raft.Changed()
		var gossiped <-chan struct{}
		var again <-chan time.Time
		if m.Raft.Node() != nil {
			gossiped = m.Pool.Changed()
			if mgr.probeLeadersOfNewerQuorum(ctx) {
				sleep.For(ctx, m.Pace.ScaleByLoad(retryFirst))
				continue
			}
			if !time.Now().Before(next) {
				mgr.probeFailedRaftServer(ctx)
				next = time.Now().Add(sleep.UntilNextTick(failedServerProbeInterval))
			}
			again = time.After(time.Until(next))
		}
		select {
		case <-ctx.Done():
		case <-moved:
		case <-gossiped:
		case <-again:
		}
	}
	return nil
}

// probeLeadersOfNewerQuorum contacts each leader whose gossip tag announces a quorum recovery that this host's Raft log lacks. It reports
// whether there was such a leader.
func (mgr *Manager) probeLeadersOfNewerQuorum(ctx context.Context) (foundAny bool) {
	for _, h := range mgr.cfg.Mesh.Pool.Tagged(mesh.TagRecoveries) {
		if n, _ := strconv.ParseUint(h.Tags[mesh.TagRecoveries], 10, 64); mgr.cfg.Mesh.Raft.MissedQuorumRecovery(n) {
			mgr.probeForQuorumRecovery(ctx, h.Tags[mesh.TagMesh])
			foundAny = true
		}
	}
	return foundAny
}

// probeFailedRaftServer probes a random Raft server that seems to be down. The server may in fact be running in a new quorum
// formed by "ganglion recover". Gossip would not reveal that if, for example, the new quorum has rotated the gossip key.
func (mgr *Manager) probeFailedRaftServer(ctx context.Context) {
	node := mgr.cfg.Mesh.Raft.Node()
	if node == nil || !mgr.cfg.Leading() {
		return
	}
	var addrs []string
	for _, p := range node.Status().Peers {
		if !p.Healthy {
			addrs = append(addrs, p.Addr)
		}
	}
	for _, h := range mgr.cfg.Mesh.Pool.Members() {
		if h.Status == gossip.StatusFailed && h.Tags[mesh.TagRaftID] != "" {
			addrs = append(addrs, h.Tags[mesh.TagMesh])
		}
	}
	if len(addrs) > 0 {
		mgr.probeForQuorumRecovery(ctx, addrs[rand.N(len(addrs))])
	}
}

func (mgr *Manager) probeForQuorumRecovery(ctx context.Context, addr string) {
	a, err := mgr.requestKeysFrom(ctx, addr)
	if err != nil {
		mgr.cfg.Logger.Debug("ask for a recovery of the mesh", "addr", addr, "error", err)
	} else if mgr.cfg.Mesh.Raft.MissedQuorumRecovery(a.Recoveries) {
		mgr.stopIfSupersededOrRemoved(ctx, a)
	}
}

// stopIfSupersededOrRemoved acts on a signed reply that shows this host to be out of date. If "ganglion recover" has replaced
// this host's Raft quorum, it stops the local Raft server. If the mesh has removed this host, it passes that on to the
// agent.
func (mgr *Manager) stopIfSupersededOrRemoved(ctx context.Context, a keysAnswer) {
	if err := mgr.cfg.Mesh.Raft.WipeIfSuperseded(ctx, a.Recoveries); err != nil {
		mgr.cfg.Logger.Warn("end superseded raft server", "error", err)
	}
	if a.Gone == nil {
		return
	}
	if err := mgr.cfg.Farewell(*a.Gone); err != nil {
		mgr.cfg.Logger.Warn("accept the removal of this host", "error", err)
	}
}
