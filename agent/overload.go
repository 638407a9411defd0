package agent

import (
	"context"
	"log/slog"
	"time"

	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/lib/overload"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
)

const overloadNote = "its agent lacks CPU time, so it reports and probes less often and waits longer for others; " +
	"move work off the host or raise its CPU limit"

// overloadWatch runs the overload meter. When the slowdown factor changes, it notifies the parts of the agent that do not
// read the factor themselves.
type overloadWatch struct {
	meter    *overload.Meter
	raft     *mesh.LocalRaftServer
	warnings *mesh.HostWarnings
	log      *slog.Logger
}

func (w *overloadWatch) run(ctx context.Context) error {
	w.meter.Run(ctx, func(slowdown int) {
		w.log.Info("pace changed by how late timers fire", "slowdown", slowdown)
		if node := w.raft.Node(); node != nil {
			node.RescaleTimeouts()
		}
		note := ""
		if slowdown > 1 {
			note = overloadNote
		}
		w.warnings.Set(troubles.HostOverloaded, "overload", note)
	})
	return nil
}

// voterOverloadWatch passes signs of overloaded voters to the overload meter. It ignores them in a small mesh, whose hosts
// are too few to overload the voters.
type voterOverloadWatch struct {
	meter     *overload.Meter
	hosts     func() int
	hasLeader func() bool // whether a leader answers this host
	log       *slog.Logger
}

func newVoterOverloadWatch(m *meshMember) voterOverloadWatch {
	return voterOverloadWatch{meter: &m.load, hosts: m.pool.Size, hasLeader: m.router.Contact.IsRecent, log: m.log}
}

// observeHandshake treats a slow TLS handshake as a sign of overloaded voters, which makes this agent slow down its periodic
// work. Handshakes are ignored while the leader answers. In that case the mesh works, and the delay more likely comes from a
// single hung host.
func (w voterOverloadWatch) observeHandshake(took time.Duration) {
	if w.hosts() > gossip.SmallMesh && !w.hasLeader() && w.meter.RecordHandshake(took) {
		w.log.Info("pace changed by how late other hosts answer", "slowdown", w.meter.SlowdownFactor())
	}
}

func (w voterOverloadWatch) observeElection() {
	if w.hosts() > gossip.SmallMesh && w.meter.RecordElection() {
		w.log.Info("pace changed because the leader has changed again", "slowdown", w.meter.SlowdownFactor())
	}
}
