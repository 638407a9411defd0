package keys

import (
	"context"
	"math/rand/v2"
	"strconv"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

// askLostEvery is how often the leader probes one of the Raft servers that seem to be down, in case "ganglion recover" has
// formed a new quorum there.
const askLostEvery = 30 * time.Second

// WatchRecoveries ends a split brain after "ganglion recover": it stops this host's Raft server if a new quorum was formed
// without it. It has to search actively, because the old voters may still have a working leader of their own. Gossip is only
// a hint. The server is stopped only on a reply signed by the mesh's CA. WatchRecoveries runs until ctx ends.
func (k *Keeper) WatchRecoveries(ctx context.Context) error {
	m := k.cfg.Mesh
	for next := time.Now().Add(askLostEvery); ctx.Err() == nil; {
		moved := m.Raft.Changed()
		var gossiped <-chan struct{}
		var again <-chan time.Time
		if m.Raft.Node() != nil {
			gossiped = m.Pool.Changed()
			if k.queryRecoveredLeaders(ctx) {
				sleep.For(ctx, m.Pace.Stretch(retryFirst))
				continue
			}
			if !time.Now().Before(next) {
				k.queryLostRaftServer(ctx)
				next = time.Now().Add(sleep.Tick(askLostEvery))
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

// queryRecoveredLeaders contacts each leader whose gossip tag announces a quorum recovery that this host's Raft log lacks. It reports
// whether there was such a leader.
func (k *Keeper) queryRecoveredLeaders(ctx context.Context) (asked bool) {
	for _, h := range k.cfg.Mesh.Pool.Tagged(mesh.TagRecoveries) {
		if n, _ := strconv.ParseUint(h.Tags[mesh.TagRecoveries], 10, 64); k.cfg.Mesh.Raft.Superseded(n) {
			k.checkHostForRecovery(ctx, h.Tags[mesh.TagMesh])
			asked = true
		}
	}
	return asked
}

// queryLostRaftServer probes a random Raft server that seems to be down. The server may in fact be running in a new quorum
// formed by "ganglion recover". Gossip would not reveal that if, for example, the new quorum has rotated the gossip key.
func (k *Keeper) queryLostRaftServer(ctx context.Context) {
	node := k.cfg.Mesh.Raft.Node()
	if node == nil || !k.cfg.Leading() {
		return
	}
	var addrs []string
	for _, p := range node.Status().Peers {
		if !p.Healthy {
			addrs = append(addrs, p.Addr)
		}
	}
	for _, h := range k.cfg.Mesh.Pool.Members() {
		if h.Status == gossip.StatusFailed && h.Tags[mesh.TagRaftID] != "" {
			addrs = append(addrs, h.Tags[mesh.TagMesh])
		}
	}
	if len(addrs) > 0 {
		k.checkHostForRecovery(ctx, addrs[rand.N(len(addrs))])
	}
}

func (k *Keeper) checkHostForRecovery(ctx context.Context, addr string) {
	a, err := k.requestKeysFrom(ctx, addr)
	if err != nil {
		k.cfg.Logger.Debug("ask for a recovery of the mesh", "addr", addr, "error", err)
	} else if k.cfg.Mesh.Raft.Superseded(a.Recoveries) {
		k.applyRecoveryOrRemoval(ctx, a)
	}
}

// applyRecoveryOrRemoval acts on a signed reply that shows this host to be out of date. If "ganglion recover" has replaced
// this host's Raft quorum, it stops the local Raft server. If the mesh has removed this host, it passes that on to the
// agent.
func (k *Keeper) applyRecoveryOrRemoval(ctx context.Context, a keysAnswer) {
	if err := k.cfg.Mesh.Raft.GiveWay(ctx, a.Recoveries); err != nil {
		k.cfg.Logger.Warn("end superseded raft server", "error", err)
	}
	if a.Gone == nil {
		return
	}
	if err := k.cfg.Farewell(*a.Gone); err != nil {
		k.cfg.Logger.Warn("accept the removal of this host", "error", err)
	}
}
