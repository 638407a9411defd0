package agent

import (
	"os"

	"github.com/ganglion-mesh/ganglion/internal/eventlog"
	"github.com/ganglion-mesh/ganglion/internal/eventlog/natsserver"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
)

// dirStream holds a voter's replica of the event stream.
const dirStream = "stream"

// checkEventStreamLimits refuses bounds of the event stream that are too small, and fills in their defaults.
func (c *Config) checkEventStreamLimits() error {
	if !c.NATSStream {
		return nil
	}
	return eventlog.CheckStreamBounds(&c.NATSStreamBounds)
}

// eventStreamReplicaConfig returns the settings for this host's replica of the event stream. It returns nil if the stream is
// disabled or is stored on external NATS servers.
func (m *meshMember) eventStreamReplicaConfig() *natsserver.ReplicaConfig {
	if !m.cfg.NATSStream || len(m.cfg.NATS) > 0 {
		return nil
	}
	return &natsserver.ReplicaConfig{
		Dir: m.store.path(dirStream), Bounds: m.cfg.NATSStreamBounds,
		DiskFull: func() bool { return m.events.diskMonitor.WhyUnwritable() != "" },
	}
}

// openEventStream builds the client of the event stream if nats_stream is on. It deletes a replica that is no longer used.
func (m *meshMember) openEventStream() (err error) {
	external := len(m.cfg.NATS) > 0
	// The stream can be enabled by central settings, which arrive with the assignments. Without stored assignments, it is
	// unknown whether the stream is enabled, so keep the replica.
	unknown := m.cfg.AllowHostBlocks && m.assignments.Current().MeshID == ""
	if !m.cfg.NATSStream && !unknown || external {
		if err := os.RemoveAll(m.store.path(dirStream)); err != nil {
			m.log.Warn("delete the replica of the event stream", "error", err)
		}
	}

	if !m.cfg.NATSStream || m.cfg.seams().NoNATS {
		return nil
	}
	upstream := m.natsUpstream()
	if !external {
		upstream = m.events.nats.RestrictToJetStreamServers(upstream)
	}
	m.tags.Set(mesh.TagStream, "1")
	m.events.stream, err = eventlog.NewStream(eventlog.StreamConfig{
		Recorder: m.events.recorder, Mesh: m.self.MeshName(), Upstream: upstream, External: external, Bounds: m.cfg.NATSStreamBounds, Logger: m.log,
	})
	return err
}
