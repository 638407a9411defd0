package agent

import (
	"context"
	"log/slog"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/gossip"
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
		w.notes.Set("overload", note)
	})
	return nil
}

// watchHandshakes returns a function that passes the durations of handshakes to meter. They count
// only while no leader answers this host, so that one hung host does not slow down a mesh that works.
// A small mesh has too few retries to starve its voters.
func watchHandshakes(meter *overload.Meter, hosts func() int, led func() bool, log *slog.Logger) func(time.Duration) {
	return func(took time.Duration) {
		if hosts() > gossip.SmallMesh && !led() && meter.Handshake(took) {
			log.Info("pace changed by how late other hosts answer", "slowdown", meter.Slowdown())
		}
	}
}
