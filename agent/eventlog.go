package agent

import (
	"context"
	"path/filepath"

	"github.com/ganglion-mesh/ganglion/internal/eventlog"
	"github.com/ganglion-mesh/ganglion/internal/eventlog/natsserver"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
)

// eventParts record the events of this host, and publish them through NATS.
type eventParts struct {
	*eventLog
	nats      *natsserver.Manager
	publisher *eventlog.Publisher
	stream    *eventlog.Stream // JetStream stream of events; nil if nats_stream is off
}

// open opens the recorder, which all other parts of the agent need.
func (e *eventParts) open(m *meshMember) (err error) {
	e.eventLog = &eventLog{log: m.log, diskMonitor: m.newDiskSpaceMonitor()}
	e.recorder, err = eventlog.OpenRecorder(eventlog.RecorderConfig{Dir: m.store.path(dirEvents), Host: m.cfg.Name, Logger: m.log})
	return err
}

func (m *meshMember) newEmbeddedNATSServer() *natsserver.Manager {
	return natsserver.New(natsserver.Config{
		Mesh: m.membership(), Tags: m.tags, Bind: m.cfg.Bind, Port: m.ports.NATS, ClusterPort: m.ports.NATSCluster,
		Started: func() { m.events.publisher.Reconnect() }, Replica: m.eventStreamReplicaConfig(), Logger: m.log,
		AliasFile: filepath.Join(m.store.path(dirEvents), "nats-aliases.json"),
	})
}

func (e *eventParts) buildPublisher(m *meshMember) (err error) {
	e.publisher, err = eventlog.NewPublisher(eventlog.PublisherConfig{
		Recorder: e.recorder, Mesh: m.self.MeshName(), Logger: m.log, Upstream: m.natsUpstream(),
		Embedded: len(m.cfg.NATS) == 0, Trouble: func(note string) { m.warnings.Set(troubles.HostEvents, "events", note) },
	})
	return err
}

// recording returns the services that store events, and that copy them to the agent's log from the given sequence number.
func (e *eventParts) recording(unlogged uint64) []service {
	return []service{
		{"recorder", e.recorder.Run},
		{"log of events", func(ctx context.Context) error { return e.copyEventsToAgentLog(ctx, unlogged) }},
	}
}

// publishing returns the services that pass events to subscribers.
func (e *eventParts) publishing(m *meshMember) (list []service) {
	if !m.cfg.seams().NoNATS {
		list = append(list, service{"publisher", e.publisher.Run})
		if len(m.cfg.NATS) == 0 && !m.self.Worker() {
			list = append(list, service{"nats", e.nats.Run})
		}
	}
	if e.stream != nil {
		list = append(list,
			service{"event stream", e.stream.Run},
			service{"health of the event stream", func(ctx context.Context) error { return e.nats.WatchStream(ctx, e.stream, m.warnings) }})
	}
	return list
}

// deferEventsAtSlowdown is the slowdown factor at which an overloaded host stops connecting to other hosts' NATS servers,
// because the handshakes would time out. Its events stay on disk meanwhile.
const deferEventsAtSlowdown = 8

// natsUpstream returns the NATS servers of the mesh.
func (m *meshMember) natsUpstream() eventlog.Upstream {
	if len(m.cfg.NATS) > 0 {
		return eventlog.Upstream{Servers: func() []string { return m.cfg.NATS }, TLS: m.cfg.natsTLS, Creds: m.cfg.NATSCreds}
	}
	servers := func() []string {
		if m.load.SlowdownFactor() >= deferEventsAtSlowdown {
			return nil
		}
		return m.events.nats.URLs()
	}
	return eventlog.Upstream{
		Local: m.events.nats.EmbeddedServer, Servers: servers, TLS: m.self.Identity.ClientTLS(),
		Refuse: m.roster.CheckPeerNotRevoked, AwaitLost: m.events.nats.AwaitServerLost,
	}
}
