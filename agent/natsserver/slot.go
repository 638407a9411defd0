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

	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
)

// These intervals say how often to check whether this host is a voter, because Raft does not signal a promotion. The short
// one applies while the host's Raft server is a non-voter.
const (
	nonVoterPollInterval = time.Second
	pollInterval         = 5 * time.Second
)

// Config configures a Slot. Every field but Replica is required.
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

// Slot runs this host's embedded NATS server while the host is a voter. The voters' servers form a cluster. Only the
// publication of events depends on it: a server that cannot start is retried while the agent keeps running.
type Slot struct {
	self   *mesh.Self
	pool   *gossip.Pool
	links  *mesh.Links
	raft   *mesh.RaftSlot
	roster *mesh.Roster
	log    *slog.Logger

	cfg      Config
	server   atomic.Pointer[events.Server]
	relaying atomic.Bool // the loopback proxy for local NATS clients is listening

	replica *jetStreamControl // nil: no JetStream
	serving sync.Mutex        // held while a server may use the replica's directory

	recheckDue chan struct{} // cap 1: connections must be checked again, because hosts were removed or rights have changed

	operators operatorState

	mu              sync.Mutex
	lastSeenAsVoter map[string]time.Time     // when a host was last seen in the quorum
	relayed         map[*memberConn]struct{} // open relayed connections of programs on other hosts

}

// New returns a Slot. It opens no ports until Run is called.
func New(cfg Config) *Slot {
	return &Slot{
		self: cfg.Mesh.Self, pool: cfg.Mesh.Pool, links: cfg.Mesh.Links, raft: cfg.Mesh.Raft, roster: cfg.Mesh.Roster,
		log: cfg.Logger, cfg: cfg, replica: newJetStreamControl(cfg.Replica),
		recheckDue: make(chan struct{}, 1), lastSeenAsVoter: map[string]time.Time{}, relayed: map[*memberConn]struct{}{},
		operators: operatorState{admitted: make(chan struct{}, 1), scopes: map[string]events.Scope{}},
	}
}

// formerVoterGrace is how long a former voter may still publish a leader's events.
const formerVoterGrace = time.Hour

// MayLead reports whether a connecting host is in the Raft quorum, or was within the last hour. Only such hosts may join the
// NATS cluster or publish the events that are reserved for the leader.
func (n *Slot) MayLead(host string, from net.Addr) bool {
	inside := host == n.self.Name
	if !inside && from != nil {
		_, inside = n.roster.PeerAt(host, from.String())
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if inside {
		n.lastSeenAsVoter[host] = time.Now()
	}
	at, seen := n.lastSeenAsVoter[host]
	return seen && time.Since(at) < formerVoterGrace
}

// Local returns the embedded server, if it is ready, for the publisher.
func (n *Slot) Local() events.InProcess {
	s := n.server.Load()
	if s == nil {
		return nil
	}
	return s
}

// Run runs a NATS server while this host is a voter, and relays local clients otherwise, until ctx ends.
func (n *Slot) Run(ctx context.Context) error {
	var retry sleep.Backoff
	warned := ""
	port := &localPort{slot: n}
	defer port.setOpen(ctx, false)
	for ctx.Err() == nil {
		moved := n.raft.Changed()
		votes := n.isVoter()
		port.setOpen(ctx, !votes || !n.servesLoopback())
		if !votes {
			n.awaitChange(ctx, moved)
			continue
		}

		err := n.serve(ctx)
		if ctx.Err() != nil {
			break
		}
		if n.replica.serverEnded(err); err == nil {
			retry.Reset()
		} else if err.Error() != warned {
			warned = err.Error()
			n.log.Warn("the embedded NATS server does not run: events stay on disk until one does", "error", err)
		}
		retry.Wait(ctx)
	}
	return nil
}

// awaitChange waits until this host may have become a voter, or the loopback port may be free.
func (n *Slot) awaitChange(ctx context.Context, moved <-chan struct{}) {
	var poll <-chan time.Time
	switch {
	case n.raft.Node() != nil:
		poll = time.After(nonVoterPollInterval)
	case !n.relaying.Load():
		poll = time.After(pollInterval)
	}
	select {
	case <-ctx.Done():
	case <-moved:
	case <-poll:
	}
}

// serve runs one NATS server until this host leaves the quorum or ctx ends. It also stops the server when the host's address
// changes, because cluster routes from the old address would hang for minutes.
func (n *Slot) serve(ctx context.Context) error {
	moved := n.self.Moved()
	n.serving.Lock()
	defer n.serving.Unlock()
	cfg := n.config()
	n.replica.configure(&cfg, n.voterIDs())
	srv, err := events.NewServer(cfg)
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

	defer n.serveClients(ctx, srv)()
	n.server.Store(srv)
	n.cfg.Started()
	n.cfg.Tags.Set(mesh.TagNATS, strconv.Itoa(n.cfg.Port))
	if !n.replica.isOnlyVoter() {
		n.cfg.Tags.Set(mesh.TagCluster, strconv.Itoa(n.cfg.ClusterPort))
	}
	defer func() {
		n.server.Store(nil)
		n.cfg.Tags.Set(mesh.TagNATS, "")
		n.cfg.Tags.Set(mesh.TagCluster, "")
	}()

	n.superviseServer(srv, done, moved)
	cancel()
	return <-done
}

// superviseServer updates the server's routes and closes the connections of removed hosts. It returns when this host stops
// being a voter or changes its address, the server has ended, or the stream needs a new server.
func (n *Slot) superviseServer(srv *events.Server, done chan error, moved <-chan struct{}) {
	var secondRecheck <-chan time.Time
	for n.isVoter() && (n.replica == nil || !n.replica.needsRestart(srv, n.voterIDs())) {
		gossiped := n.pool.Changed()
		select {
		case err := <-done:
			done <- err // put the error back, because Slot.serve reads it too
			return
		case <-gossiped:
		case <-time.After(sleep.Tick(pollInterval)):
		case <-n.recheckDue:
			secondRecheck = time.After(pollInterval) // check again later, for connections whose handshake was in progress
			n.recheck(srv)
		case <-secondRecheck:
			n.recheck(srv)
		case <-moved:
			return
		}
		if n.replica.isOnlyVoter() {
			continue
		}
		if err := srv.SetRoutes(n.routes()); err != nil {
			n.log.Warn("route NATS", "error", err)
		}
	}
}

// recheck closes the connections of removed hosts.
func (n *Slot) recheck(srv *events.Server) {
	if err := srv.Recheck(); err != nil {
		n.log.Warn("close NATS connections of removed hosts", "error", err)
		wakeup.Send(n.recheckDue)
	}
}

// SensesChanged makes the NATS server update which events workers may subscribe to. Call it when sensor declarations change,
// because workers get only the events that sensors need.
func (n *Slot) SensesChanged() { wakeup.Send(n.recheckDue) }

// HostsRemoved closes the NATS connections of removed hosts.
func (n *Slot) HostsRemoved() {
	wakeup.Send(n.recheckDue)
	n.mu.Lock()
	defer n.mu.Unlock()
	for c := range n.relayed {
		if n.roster.Stranger(c.caller) != "" {
			c.Conn.Close()
		}
	}
}

func (n *Slot) config() events.ServerConfig {
	return events.ServerConfig{
		Name: n.self.Name, Mesh: n.self.MeshName(), Host: n.cfg.Bind, Port: n.cfg.Port,
		ClusterName: n.self.MeshID(), ClusterPort: n.cfg.ClusterPort,
		Advertise: net.JoinHostPort(n.self.IP(), strconv.Itoa(n.cfg.ClusterPort)),
		Routes:    n.routes(), TLS: n.self.Identity.PeerTLS(), RouteTLS: n.self.Identity.ClientTLS(),
		Authorize: n.roster.AuthorizeHost, Voter: n.MayLead, Worker: n.roster.AuthorizeWorker,
		Operator: n.admitOperator, ClientPortTLS: n.clientPortTLS(),
		Logger: n.log.With(slog.String("part", "nats")),
	}
}

// isVoter reports whether this host counts in the quorum.
func (n *Slot) isVoter() bool {
	node := n.raft.Node()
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
func (n *Slot) voterIDs() (ids []string) {
	if node := n.raft.Node(); node != nil {
		for _, p := range node.Status().Peers {
			if p.Voter {
				ids = append(ids, p.ID)
			}
		}
	}
	return ids
}

// routes lists the cluster ports of the other servers that gossip knows.
func (n *Slot) routes() []string { return n.otherServerAddrs(mesh.TagCluster, "%s") }

// URLs lists where NATS is served in the mesh, this host first.
func (n *Slot) URLs() []string {
	var own []string
	if n.server.Load() != nil {
		own = []string{"nats://" + net.JoinHostPort(n.self.IP(), strconv.Itoa(n.cfg.Port))}
	}
	return append(own, n.otherServerAddrs(mesh.TagNATS, "nats://%s")...)
}

func (n *Slot) otherServerAddrs(tag, format string) []string {
	var out []string
	for _, m := range n.pool.Tagged(tag) {
		if m.Name != n.self.Name && n.roster.NotEnrolled(m.Name, "") == "" {
			out = append(out, fmt.Sprintf(format, net.JoinHostPort(m.Addr, m.Tags[tag])))
		}
	}
	return out
}
