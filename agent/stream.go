package agent

import (
	"context"
	"os"

	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/agent/natsserver"
	"github.com/ganglion-mesh/ganglion/events"
)

// dirStream holds a voter's replica of the event stream.
const dirStream = "stream"

// checkStream refuses bounds that are too small, and fills in the defaults.
func (c *Config) checkStream() error {
	if !c.NATSStream {
		return nil
	}
	return c.NATSStreamBounds.Check()
}

// replicaConfig returns nil unless the stream is on the embedded servers.
func (m *member) replicaConfig() *natsserver.ReplicaConfig {
	if !m.cfg.NATSStream || len(m.cfg.NATS) > 0 {
		return nil
	}
	return &natsserver.ReplicaConfig{Dir: m.store.path(dirStream), Bounds: m.cfg.NATSStreamBounds, DiskFull: func() bool { return m.events.room.Why() != "" }}
}

// openStream builds the client of the stream if that is on. It deletes a replica that is no longer used.
func (m *member) openStream() (err error) {
	external := len(m.cfg.NATS) > 0
	unknown := m.cfg.AllowHostBlocks && m.assignments.Current().MeshID == "" // a damaged file may have had it on
	if !m.cfg.NATSStream && !unknown || external {
		if err := os.RemoveAll(m.store.path(dirStream)); err != nil {
			m.log.Warn("delete the replica of the event stream", "error", err)
		}
	}
	if !m.cfg.NATSStream || m.cfg.Seams.NoNATS {
		return nil
	}
	upstream := m.upstream()
	if !external {
		upstream = m.nats.StreamUpstream(upstream)
	}
	m.tags.Set(mesh.TagStream, "1")
	m.stream, err = events.NewStream(events.StreamConfig{
		Recorder: m.events.recorder, Mesh: m.self.MeshName(), Upstream: upstream, External: external, Bounds: m.cfg.NATSStreamBounds, Logger: m.log,
	})
	return err
}

// streamServices returns nothing while the stream is off.
func (m *member) streamServices() []service {
	if m.stream == nil {
		return nil
	}
	return []service{
		{"event stream", m.stream.Run},
		{"health of the event stream", func(ctx context.Context) error { return m.nats.WatchStream(ctx, m.stream, m.notes) }},
	}
}
