// Package natsserver runs an embedded NATS server on each voter. On all other hosts it runs a proxy that forwards local NATS
// clients to a voter.
package natsserver

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/eventlog"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
)

// These intervals say how often to check whether this host is a voter, because Raft does not signal a promotion. The short
// one applies while the host's Raft server is a non-voter.
const (
	nonVoterPollInterval = time.Second
	pollInterval         = 5 * time.Second
)

// Config configures a Manager. Every field but Replica is required.
type Config struct {
	Mesh        mesh.Membership
	Tags        *mesh.Tags
	Bind        string
	Port        int // port for NATS clients
	ClusterPort int
	AliasFile   string         // keeps the addresses by which operators have reached this host
	Started     func()         // called when this host's server has become ready
	Replica     *ReplicaConfig // nil: no JetStream
	Logger      *slog.Logger
}

// Manager runs this host's embedded NATS server while the host is a voter. The voters' servers form a cluster. Only the
// publication of events depends on it: a server that cannot start is retried while the agent keeps running.
type Manager struct {
	self        *mesh.Self
	pool        *gossip.Pool
	connections *mesh.HostConnections
	raft        *mesh.LocalRaftServer
	roster      *mesh.Roster
	log         *slog.Logger

	cfg          Config
	server       atomic.Pointer[eventlog.Server]
	relaying     atomic.Bool            // the loopback proxy for local NATS clients is listening
	silentServer atomic.Pointer[string] // the last host whose server did not answer the proxy; nil if there was none

	jetStream *jetStreamControl // nil: no JetStream
	serving   sync.Mutex        // held while a server may use the replica's directory

	recheckDue chan struct{} // cap 1: connections must be checked again, because hosts were removed or rights have changed

	operators operatorState

	mu              sync.Mutex
	lastSeenAsVoter map[string]time.Time     // when a host was last seen in the quorum
	relayed         map[*memberConn]struct{} // open relayed connections of programs on other hosts

}

// New returns a Manager. It opens no ports until Run is called.
func New(cfg Config) *Manager {
	return &Manager{
		self: cfg.Mesh.Self, pool: cfg.Mesh.Pool, connections: cfg.Mesh.Links, raft: cfg.Mesh.Raft, roster: cfg.Mesh.Roster,
		log: cfg.Logger, cfg: cfg, jetStream: newJetStreamControl(cfg.Replica),
		recheckDue: make(chan struct{}, 1), lastSeenAsVoter: map[string]time.Time{}, relayed: map[*memberConn]struct{}{},
		operators: operatorState{admitted: make(chan struct{}, 1), scopes: map[string]eventlog.Scope{}},
	}
}

// formerVoterGrace is how long a former voter may still publish a leader's events.
const formerVoterGrace = time.Hour

// IsCurrentOrRecentVoter reports whether a connecting host is in the Raft quorum, or was within the last hour. Only such hosts may join the
// NATS cluster or publish the events that are reserved for the leader.
func (mgr *Manager) IsCurrentOrRecentVoter(host string, from net.Addr) bool {
	inside := host == mgr.self.Name
	if !inside && from != nil {
		_, inside = mgr.roster.PeerAt(host, from.String())
	}
	mgr.mu.Lock()
	defer mgr.mu.Unlock()
	if inside {
		mgr.lastSeenAsVoter[host] = time.Now()
	}
	at, seen := mgr.lastSeenAsVoter[host]
	return seen && time.Since(at) < formerVoterGrace
}

// EmbeddedServer returns the embedded server, if it is ready, for the publisher.
func (mgr *Manager) EmbeddedServer() eventlog.InProcess {
	s := mgr.server.Load()
	if s == nil {
		return nil
	}
	return s
}

// Run runs a NATS server while this host is a voter, and relays local clients otherwise, until ctx ends.
func (mgr *Manager) Run(ctx context.Context) error {
	var retry sleep.Backoff
	warned := ""
	port := &localPort{manager: mgr}
	defer port.setOpen(ctx, false)
	for ctx.Err() == nil {
		moved := mgr.raft.Changed()
		var elected <-chan struct{}
		if node := mgr.raft.Node(); node != nil {
			elected = node.Leadership()
		}
		votes := mgr.hostIsVoter()
		port.setOpen(ctx, !votes || !mgr.servesLoopback())
		if !votes {
			mgr.awaitRoleChange(ctx, moved, elected)
			continue
		}

		err := mgr.serve(ctx)
		if ctx.Err() != nil {
			break
		}
		if mgr.jetStream.serverEnded(err); err == nil {
			retry.Reset()
		} else if err.Error() != warned {
			warned = err.Error()
			mgr.log.Warn("the embedded NATS server does not run: events stay on disk until one does", "error", err)
		}
		retry.Wait(ctx)
	}
	return nil
}

// awaitRoleChange waits until this host may have become a voter, or the loopback port may be free.
func (mgr *Manager) awaitRoleChange(ctx context.Context, raftChanged, elected <-chan struct{}) {
	var poll <-chan time.Time
	switch {
	case mgr.raft.Node() != nil:
		poll = time.After(nonVoterPollInterval)
	case !mgr.relaying.Load():
		poll = time.After(pollInterval)
	}
	select {
	case <-ctx.Done():
	case <-raftChanged:
	case <-elected: // the founder of a mesh leads as soon as it votes
	case <-poll:
	}
}

// serve runs one NATS server until this host leaves the quorum or ctx ends. It also stops the server when the host's address
// changes, because cluster routes from the old address would hang for minutes.
func (mgr *Manager) serve(ctx context.Context) error {
	ipChanged := mgr.self.IPChanged()
	mgr.serving.Lock()
	defer mgr.serving.Unlock()
	cfg := mgr.config()
	mgr.jetStream.configure(&cfg, mgr.voterIDs())
	srv, err := eventlog.NewServer(cfg)
	if err != nil {
		return err
	}

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- srv.Run(ctx) }()
	select {
	case err := <-done:
		return err
	case <-srv.Ready():
	}

	defer mgr.serveClients(ctx, srv)()
	mgr.server.Store(srv)
	mgr.cfg.Started()
	mgr.cfg.Tags.Set(mesh.TagNATS, strconv.Itoa(mgr.cfg.Port))
	if !mgr.jetStream.isOnlyVoter() {
		mgr.cfg.Tags.Set(mesh.TagCluster, strconv.Itoa(mgr.cfg.ClusterPort))
	}
	defer func() {
		mgr.server.Store(nil)
		mgr.cfg.Tags.Set(mesh.TagNATS, "")
		mgr.cfg.Tags.Set(mesh.TagCluster, "")
	}()

	mgr.superviseServer(srv, done, ipChanged)
	cancel()
	return <-done
}

// superviseServer updates the server's routes and closes the connections of removed hosts. It returns when this host stops
// being a voter or changes its address, the server has ended, or the stream needs a new server.
func (mgr *Manager) superviseServer(srv *eventlog.Server, done chan error, ipChanged <-chan struct{}) {
	var secondRecheck <-chan time.Time
	for mgr.hostIsVoter() && (mgr.jetStream == nil || !mgr.jetStream.needsRestart(srv, mgr.voterIDs())) {
		gossiped := mgr.pool.Changed()
		select {
		case err := <-done:
			done <- err // put the error back, because Manager.serve reads it too
			return
		case <-gossiped:
		case <-time.After(sleep.UntilNextTick(pollInterval)):
		case <-mgr.recheckDue:
			secondRecheck = time.After(pollInterval) // check again later, for connections whose handshake was in progress
			mgr.reauthorizeConnections(srv)
		case <-secondRecheck:
			mgr.reauthorizeConnections(srv)
		case <-ipChanged:
			return
		}
		if mgr.jetStream.isOnlyVoter() {
			continue
		}
		if err := srv.SetRoutes(mgr.clusterRoutes()); err != nil {
			mgr.log.Warn("route NATS", "error", err)
		}
	}
}

// reauthorizeConnections closes the connections of removed hosts.
func (mgr *Manager) reauthorizeConnections(srv *eventlog.Server) {
	if err := srv.Recheck(); err != nil {
		mgr.log.Warn("close NATS connections of removed hosts", "error", err)
		wakeup.Send(mgr.recheckDue)
	}
}

// RefreshWorkerPermissions makes the NATS server update which events workers may subscribe to. Call it when sense declarations change,
// because workers get only the events that senses need.
func (mgr *Manager) RefreshWorkerPermissions() { wakeup.Send(mgr.recheckDue) }

// DisconnectRemovedHosts closes the NATS connections of removed hosts.
func (mgr *Manager) DisconnectRemovedHosts() {
	wakeup.Send(mgr.recheckDue)
	mgr.mu.Lock()
	defer mgr.mu.Unlock()
	for c := range mgr.relayed {
		if mgr.roster.WhyNotMember(c.caller) != "" {
			c.Conn.Close()
		}
	}
}

func (mgr *Manager) config() eventlog.ServerConfig {
	return eventlog.ServerConfig{
		Name: mgr.self.Name, Mesh: mgr.self.MeshName(), Host: mgr.cfg.Bind, Port: mgr.cfg.Port,
		ClusterName: mgr.self.MeshID(), ClusterPort: mgr.cfg.ClusterPort,
		Advertise: net.JoinHostPort(mgr.self.IP(), strconv.Itoa(mgr.cfg.ClusterPort)),
		Routes:    mgr.clusterRoutes(), TLS: mgr.self.Identity.PeerTLS(), RouteTLS: mgr.self.Identity.ClientTLS(),
		Authorize: mgr.roster.AuthorizeHost, Voter: mgr.IsCurrentOrRecentVoter, Worker: mgr.roster.AuthorizeWorker,
		Operator: mgr.admitOperator, ClientPortTLS: mgr.clientPortTLS(),
		Logger: mgr.log.With(slog.String("part", "nats")),
	}
}

// hostIsVoter reports whether this host counts in the quorum.
func (mgr *Manager) hostIsVoter() bool {
	node := mgr.raft.Node()
	if node == nil {
		return false
	}
	for _, p := range node.Status().Peers {
		if p.ID == node.ServerID() {
			return p.Voter
		}
	}
	return false
}

// voterIDs lists the Raft servers that count in the quorum.
func (mgr *Manager) voterIDs() (ids []string) {
	if node := mgr.raft.Node(); node != nil {
		for _, p := range node.Status().Peers {
			if p.Voter {
				ids = append(ids, p.ID)
			}
		}
	}
	return ids
}

// clusterRoutes lists the cluster ports of the other servers that gossip knows.
func (mgr *Manager) clusterRoutes() []string { return mgr.otherServerAddrs(mesh.TagCluster, "%s") }

// URLs lists where NATS is served in the mesh, this host first.
func (mgr *Manager) URLs() []string {
	var own []string
	if mgr.server.Load() != nil {
		own = []string{"nats://" + net.JoinHostPort(mgr.self.IP(), strconv.Itoa(mgr.cfg.Port))}
	}
	return append(own, mgr.otherServerAddrs(mesh.TagNATS, "nats://%s")...)
}

func (mgr *Manager) otherServerAddrs(portGossipTag, urlFormat string) []string {
	var out []string
	for _, m := range mgr.pool.Tagged(portGossipTag) {
		if m.Name != mgr.self.Name && mgr.roster.WhyNotEnrolled(m.Name, "") == "" {
			out = append(out, fmt.Sprintf(urlFormat, net.JoinHostPort(m.Addr, m.Tags[portGossipTag])))
		}
	}
	return out
}
