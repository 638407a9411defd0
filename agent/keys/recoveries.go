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

// askLostEvery is how often a leader asks one unreachable Raft server whether the mesh was recovered there without this
// leader.
const askLostEvery = 30 * time.Second

// WatchRecoveries stops this host's Raft server if the quorum was recovered without it, and runs until ctx ends. The old
// voters may have a leader of their own, so nothing else would make them notice. Gossip only suggests which host to ask;
// its signed answer decides.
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

// queryLostRaftServer asks a random lost Raft server whether it has recovered the mesh. That finds a recovered mesh which this
// host's gossip does not reach, for example after a rotation of the gossip key.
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

// applyRecoveryOrRemoval stops this host's Raft server if a signed answer shows a later recovery, and accepts this
// host's removal if the answer has one.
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
