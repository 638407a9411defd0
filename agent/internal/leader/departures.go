package leader

import (
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
)

// departureAnnouncer marks hosts as left in gossip that were removed while they were off. Such a host cannot announce that
// itself, so all others would go on asking it for events and logs, and count it as failed.
type departureAnnouncer struct {
	pool *gossip.Pool
	log  *slog.Logger

	calls sync.WaitGroup
	busy  atomic.Bool
}

// announce marks one such host, in the background. A broadcast takes a few seconds at most.
func (d *departureAnnouncer) announce(st *state.State, members []gossip.Member) {
	for _, m := range members {
		if m.Status != gossip.StatusFailed {
			continue
		}
		_, removed := st.Revoked(m.Tags[mesh.TagHostID])
		if _, hasSuccessor := st.Host(m.Name); !removed || hasSuccessor || !d.busy.CompareAndSwap(false, true) {
			continue
		}
		d.calls.Go(func() {
			defer d.busy.Store(false)
			if err := d.pool.Remove(m.Name); err != nil {
				d.log.Debug("announce the departure of a removed host", "host", m.Name, "error", err)
			}
		})
		return
	}
}
