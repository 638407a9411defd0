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

// askLostEvery is how often a leader asks one of its lost Raft servers whether that server has recovered the mesh without it.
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
			if k.askRecovered(ctx) {
				sleep.For(ctx, m.Pace.Stretch(retryFirst))
				continue
			}
			if !time.Now().Before(next) {
				k.askLost(ctx)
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

// askRecovered asks the leaders that gossip a later recovery than this host's log has, and reports whether there was any.
func (k *Keeper) askRecovered(ctx context.Context) (asked bool) {
	for _, h := range k.cfg.Mesh.Pool.Tagged(mesh.TagRecoveries) {
		if n, _ := strconv.ParseUint(h.Tags[mesh.TagRecoveries], 10, 64); k.cfg.Mesh.Raft.Superseded(n) {
			k.askForRecovery(ctx, h.Tags[mesh.TagMesh])
			asked = true
		}
	}
	return asked
}

// askLost asks a random lost Raft server whether it has recovered the mesh. That finds a recovered mesh which this
// host's gossip does not reach, for example after a rotation of the gossip key.
func (k *Keeper) askLost(ctx context.Context) {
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
		k.askForRecovery(ctx, addrs[rand.N(len(addrs))])
	}
}

func (k *Keeper) askForRecovery(ctx context.Context, addr string) {
	a, err := k.askHost(ctx, addr)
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
