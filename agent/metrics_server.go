package agent

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/internal/metrics"
	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/eventlog"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
)

// metricsServer is the HTTP server for metrics and health checks. It listens on Config.HTTP, even before the host joins a mesh. It
// is nil if no address is configured.
type metricsServer struct {
	listener net.Listener
	exporter *metrics.Exporter
	agent    *Agent
}

func openMetricsServer(cfg *Config, a *Agent) (*metricsServer, error) {
	l, err := metrics.Listen(cfg.HTTP)
	if err != nil {
		return nil, err
	}
	o := &metricsServer{listener: l, agent: a}
	o.exporter = metrics.New(o, cfg.Version, cfg.Logger)
	return o, nil
}

func (ms *metricsServer) run(ctx context.Context) error {
	return serveHTTP(ctx, ms.listener, ms.exporter.Server())
}

func (ms *metricsServer) observeCommit(took time.Duration) {
	if ms != nil {
		ms.exporter.ObserveRaftCommit(took)
	}
}

// countReflexEvents wraps record, so that the events of reflexes are also counted in the metrics.
func (ms *metricsServer) countReflexEvents(record func(eventlog.Draft) events.Event) func(eventlog.Draft) events.Event {
	if ms == nil {
		return record
	}
	return func(d eventlog.Draft) events.Event {
		ms.exporter.ReflexEvent(d)
		return record(d)
	}
}

// InMesh implements metrics.HostStateSource.
func (ms *metricsServer) InMesh() bool { return memberOf(ms.agent) != nil }

// Targets implements metrics.HostStateSource.
func (ms *metricsServer) Targets() []api.TargetGroup {
	if m := memberOf(ms.agent); m != nil && len(m.pool.Members()) > 0 { // the member list is empty until gossip has started
		return m.prometheusTargets()
	}
	return nil
}

// Snapshot implements metrics.HostStateSource. It asks no other host.
func (ms *metricsServer) Snapshot() *metrics.Snapshot {
	m := memberOf(ms.agent)
	if m == nil {
		return nil
	}

	frozen, sent := m.freeze.FreezeState(), m.events.publisher.Delivered()
	s := &metrics.Snapshot{
		Members: m.pool.Members(), HasLeader: m.router.Contact.IsRecent(), Copies: measureCopies(m), Leases: m.copies.LeaseTimeRemaining(),
		Frozen: frozen.IsWholeMeshFrozen(), FrozenApps: len(frozen.Apps()),
		CertExpires: m.self.Identity.Expires(), UnsentEvents: max(m.events.recorder.Last(), sent) - sent, Slowdown: m.load.SlowdownFactor(),
	}

	if node := m.raft.Node(); node != nil {
		st := node.Status()
		s.Voter = slices.ContainsFunc(st.Peers, func(p consensus.Peer) bool { return p.ID == st.ID && p.Voter })
		if s.Leader = st.Leader && m.leader.Leading(); s.Leader {
			state := node.State()
			if in, ok := m.healthInput(context.Background(), state); ok {
				s.Mesh = meshMetrics(in, m.leader.Observations(state), st.Peers)
				s.Mesh.LiveHeld = m.live.BlockedPrograms(state)
			}
		}
	}

	s.Traffic, _ = m.readIngressTraffic(context.Background()) // if the ingress does not answer, the traffic metrics are left out
	// Read the list of reflexes last, because the exporter drops the counters of any reflex that is not in it.
	s.Reflexes = reflexesOf(m.assignments.Current())
	return s
}

func meshMetrics(input troubles.Input, obs state.Observations, peers []consensus.Peer) *metrics.MeshSnapshot {
	out := &metrics.MeshSnapshot{
		Apps: input.Apps, Hosts: map[string]bool{}, GateClosed: obs.GateShut, BackupChores: input.Mesh.BackupChores, Addresses: input.Mesh.Addresses,
		Verdict: troubles.Diagnose(input, time.Now()),
	}
	for name, h := range obs.Hosts {
		out.Hosts[name] = h.Alive
	}
	for _, p := range peers {
		switch {
		case p.Voter && p.Healthy:
			out.HealthyVoters++
		case p.Voter:
			out.UnhealthyVoters++
		}
	}
	return out
}

// reflexesOf lists the self-healing rules (reflexes) that are assigned to a host. A rule that belongs to an app appears once
// for each of the app's copies.
func reflexesOf(a state.HostAssignments) (out []metrics.Reflex) {
	for _, r := range a.Reflexes {
		out = append(out, metrics.Reflex{Name: r.Name})
	}
	for _, as := range a.Assignments {
		for _, r := range as.Spec.Reflexes {
			out = append(out, metrics.Reflex{App: as.Placement.App, Name: r.Name})
		}
	}
	return out
}

func measureCopies(m *meshMember) []metrics.Copy {
	reports := m.copies.Reports()
	usage := m.copies.usage.Measure(reports)
	out := make([]metrics.Copy, len(reports))
	for i, r := range reports {
		out[i] = metrics.Copy{App: r.ID.App, N: r.ID.N, Ready: r.Ready, Restarts: r.Restarts, Started: r.Since}
		if len(usage) > 0 && usage[0].ID == r.ID.String() {
			out[i].Measured, out[i].CPUSeconds, out[i].Memory = true, usage[0].CPUSeconds, usage[0].Memory
			usage = usage[1:]
		}
	}
	return out
}

// prometheusTargets returns the scrape targets for Prometheus, built from gossip and this host's table of service addresses.
// A failed host stays in the list, so that Prometheus shows it as down.
func (m *meshMember) prometheusTargets() []api.TargetGroup {
	var agents []metrics.Agent
	for _, h := range m.pool.Members() {
		bound, err := netip.ParseAddrPort(h.Tags[mesh.TagHTTP])
		if err != nil {
			continue // the host has no HTTP port for metrics
		}
		addr, err := netip.ParseAddr(h.Addr)
		if err == nil && h.Status != gossip.StatusLeft && !m.roster.Revoked(h.Tags[mesh.TagHostID]) {
			agents = append(agents, metrics.Agent{Name: h.Name, Addr: addr.Unmap(), HTTP: bound})
		}
	}
	return metrics.Targets(m.self.MeshName(), m.self.Name, agents, m.network.names.Table())
}
