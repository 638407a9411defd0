package agent

import (
	"context"
	"log/slog"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/health"
	"github.com/ganglion-mesh/ganglion/internal/overload"
)

const overloadNote = "its agent lacks CPU time, so it reports and probes less often and waits longer for others; " +
	"move work off the host or raise its CPU limit"

// loadWatch runs the overload meter, and passes each new slowdown to the parts that do not read
// it by themselves.
type loadWatch struct {
	meter *overload.Meter
	raft  *mesh.RaftSlot
	notes *mesh.Notes
	log   *slog.Logger
}

func (w *loadWatch) run(ctx context.Context) error {
	w.meter.Run(ctx, func(slowdown int) {
		w.log.Info("pace changed by how late timers fire", "slowdown", slowdown)
		if node := w.raft.Node(); node != nil {
			node.Slowed()
		}
		note := ""
		if slowdown > 1 {
			note = overloadNote
		}
		w.notes.Set(health.HostOverloaded, "overload", note)
	})
	return nil
}

// congestionWatch passes signs of starved voters to the overload meter. It ignores them in a small
// mesh, whose hosts are too few to starve their voters.
type congestionWatch struct {
	meter *overload.Meter
	hosts func() int
	led   func() bool // whether a leader answers this host
	log   *slog.Logger
}

func newCongestionWatch(m *member) congestionWatch {
	return congestionWatch{meter: &m.load, hosts: m.pool.Size, led: m.router.Contact.Holds, log: m.log}
}

// handshake counts only without a leader, so that one hung host does not slow down a mesh that works.
func (w congestionWatch) handshake(took time.Duration) {
	if w.hosts() > gossip.SmallMesh && !w.led() && w.meter.Handshake(took) {
		w.log.Info("pace changed by how late other hosts answer", "slowdown", w.meter.Slowdown())
	}
}

func (w congestionWatch) election() {
	if w.hosts() > gossip.SmallMesh && w.meter.Election() {
		w.log.Info("pace changed because the leader has changed again", "slowdown", w.meter.Slowdown())
	}
}
