package agent

import (
	"net/netip"

	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/lib/overload"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/mesh/keys"
	"github.com/ganglion-mesh/ganglion/internal/trust"
)

// meshParts are this host's identity and its links to other hosts: ports, gossip, Raft and connections.
type meshParts struct {
	self              *mesh.Self
	ports             Ports
	subnet            netip.Prefix // preferred network for the advertised address, as read from fileNetwork at startup
	mux               *trust.Mux
	connections       *mesh.HostConnections
	pool              *gossip.Pool
	invite            chan netip.AddrPort // gossip addresses to join through (gossip.Config.Invitations); capacity 1
	ring              *gossip.Keyring
	keys              *keys.Manager // set by run
	tags              *mesh.Tags
	raftPort          *mesh.RaftPort
	raft              *mesh.LocalRaftServer
	router            *mesh.Router
	assignmentWatcher *mesh.AssignmentWatcher
	roster            *mesh.Roster
	prober            *mesh.PortProber
	load              overload.Meter
}

func (m *meshMember) membership() mesh.Membership {
	return mesh.Membership{
		Self: m.self, Pool: m.pool, Links: m.connections, Raft: m.raft, Router: m.router, Roster: m.roster,
		Pace: mesh.AdaptiveTiming{Hosts: m.pool.Size, Slowdown: m.load.SlowdownFactor},
	}
}

// buildMeshClients builds the parts that talk to other hosts through the open ports.
func (m *meshMember) buildMeshClients() {
	m.raftPort = mesh.NewRaftPort(m.mux, m.connections)
	m.raft = mesh.NewLocalRaftServer(mesh.RaftConfig{
		Dir:        m.store.path(dirRaft),
		Watermark:  m.store.path(fileWatermark),
		Superseded: m.store.path(fileSuperseded),

		Self:      m.self,
		Pool:      m.pool,
		Port:      m.raftPort,
		Release:   m.cfg.seams().Release(),
		Notes:     m.warnings,
		Committed: m.metricsServer.observeCommit,
		Slowdown:  m.load.LocalSlowdownFactor,
		Logger:    m.log,
		Moved: func() {
			m.tags.Set(mesh.TagRaftID, m.raft.ServerID())
			wakeup.Send(m.packages.raftChanged)
		},
	})

	m.router = mesh.NewRouter(m.membership())
	m.connections.Handshake = newVoterOverloadWatch(m).observeHandshake
	m.assignmentWatcher = mesh.NewAssignmentWatcher(m.raft, m.membership().Pace)

	m.roster = mesh.NewRoster(m.self, m.pool, m.raft, m.assignments, m.log)
	m.connections.Refuse, m.raftPort.Roster = m.roster.CheckPeerNotRevoked, m.roster
	m.prober = mesh.NewPortProber(m.membership(), m.reportNow, func(host string) { m.network.ScheduleHostProbe(host) }, m.log)
}

// advertiseIP advertises another IP address. Copies keep running.
func (m *meshMember) advertiseIP(ip string) {
	m.log.Info("this host has another address; advertising it", "from", m.self.IP(), "to", ip)
	m.self.SetIP(ip) // NATS picks up the new address on its own
	m.tags.Set(mesh.TagMesh, m.self.Addr())
	m.router.Close() // connections from the old address hang
	m.raft.UpdateAdvertisedAddr()
	m.pool.SetAdvertiseIP(ip)
	m.events.publisher.Reconnect()
	wakeup.Send(m.reportNow)
}
