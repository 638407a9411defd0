// Package natsserver runs the embedded NATS server of a voter, and relays the NATS
// clients of every other host to one.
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
	"github.com/ganglion-mesh/ganglion/internal/notify"
	"github.com/ganglion-mesh/ganglion/internal/pause"
)

// How often the slot checks whether this host votes: Raft does not signal a gained or lost vote.
const (
	natsAwaits = time.Second
	natsLook   = 5 * time.Second
)

// Config configures a Slot. Every field but Replica is required.
type Config struct {
	Mesh        mesh.Membership
	Tags        *mesh.Tags
	Bind        string
	Port        int // for clients
	ClusterPort int
	AliasFile   string         // keeps the addresses by which operators have reached this host
	Started     func()         // called when this host's server has become ready
	Replica     *ReplicaConfig // nil: no JetStream
	Logger      *slog.Logger
}

// Slot holds this host's embedded NATS server. Each voter has one, and they form a cluster.
// Only the publication of events depends on it: a server that cannot start is retried while the
// agent runs on.
type Slot struct {
	self   *mesh.Self
	pool   *gossip.Pool
	links  *mesh.Links
	raft   *mesh.RaftSlot
	roster *mesh.Roster
	log    *slog.Logger

	cfg      Config
	cur      atomic.Pointer[events.Server]
	relaying atomic.Bool // programs of this host reach a server through localPort

	replica *replica   // nil: no JetStream
	serving sync.Mutex // held while a server may use the replica's directory

	removals chan struct{} // cap 1: hosts were removed from the mesh, or rights of operators have ended

	operators operators

	mu     sync.Mutex
	voted  map[string]time.Time     // when a host was last seen in the quorum
	passed map[*memberConn]struct{} // open connections of programs on other hosts

}

// New returns a Slot that serves nothing before Run.
func New(cfg Config) *Slot {
	return &Slot{
		self: cfg.Mesh.Self, pool: cfg.Mesh.Pool, links: cfg.Mesh.Links, raft: cfg.Mesh.Raft, roster: cfg.Mesh.Roster,
		log: cfg.Logger, cfg: cfg, replica: newReplica(cfg.Replica),
		removals: make(chan struct{}, 1), voted: map[string]time.Time{}, passed: map[*memberConn]struct{}{},
		operators: operators{admitted: make(chan struct{}, 1), scopes: map[string]events.Scope{}},
	}
}

// votedFor is how long a former voter may still publish a leader's events.
const votedFor = time.Hour

// MayLead reports whether a host that calls from an address is, or recently was, in the quorum.
// Only such hosts may open routes and publish a leader's events.
func (n *Slot) MayLead(host string, from net.Addr) bool {
	inside := host == n.self.Name
	if !inside && from != nil {
		_, inside = n.roster.PeerAt(host, from.String())
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if inside {
		n.voted[host] = time.Now()
	}
	at, seen := n.voted[host]
	return seen && time.Since(at) < votedFor
}

// Local returns the embedded server, if it is ready, for the publisher.
func (n *Slot) Local() events.InProcess {
	s := n.cur.Load()
	if s == nil {
		return nil
	}
	return s
}

// Run serves while this host is in the quorum, until ctx ends.
func (n *Slot) Run(ctx context.Context) error {
	var retry pause.Backoff
	warned := ""
	port := &localPort{slot: n}
	defer port.set(ctx, false)
	for ctx.Err() == nil {
		moved := n.raft.Changed()
		votes := n.isVoter()
		port.set(ctx, !votes || !n.servesLoopback())
		if !votes {
			n.await(ctx, moved)
			continue
		}
		err := n.serve(ctx)
		if ctx.Err() != nil {
			break
		}
		if n.replica.ended(err); err == nil {
			retry.Reset()
		} else if err.Error() != warned {
			warned = err.Error()
			n.log.Warn("the embedded NATS server does not run: events stay on disk until one does", "error", err)
		}
		retry.Wait(ctx)
	}
	return nil
}

// await waits until this host may have become a voter, or the loopback port may be free.
func (n *Slot) await(ctx context.Context, moved <-chan struct{}) {
	var look <-chan time.Time
	switch {
	case n.raft.Node() != nil:
		look = time.After(natsAwaits)
	case !n.relaying.Load():
		look = time.After(natsLook)
	}
	select {
	case <-ctx.Done():
	case <-moved:
	case <-look:
	}
}

// serve runs one server until this host leaves the quorum or gets another address, or ctx ends.
// Routes from the old address would hang for minutes.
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
	n.cur.Store(srv)
	n.cfg.Started()
	n.cfg.Tags.Set(mesh.TagNATS, strconv.Itoa(n.cfg.Port))
	if !n.replica.alone() {
		n.cfg.Tags.Set(mesh.TagCluster, strconv.Itoa(n.cfg.ClusterPort))
	}
	defer func() {
		n.cur.Store(nil)
		n.cfg.Tags.Set(mesh.TagNATS, "")
		n.cfg.Tags.Set(mesh.TagCluster, "")
	}()
	n.follow(srv, done, moved)
	cancel()
	return <-done
}

// follow keeps the server's routes and connections to hosts of the mesh, until this
// host leaves the quorum or has moved, the server has ended, or the stream needs another one.
func (n *Slot) follow(srv *events.Server, done chan error, moved <-chan struct{}) {
	var again <-chan time.Time
	for n.isVoter() && (n.replica == nil || !n.replica.outdated(srv, n.voterIDs())) {
		gossiped := n.pool.Changed()
		select {
		case err := <-done:
			done <- err // for serve
			return
		case <-gossiped:
		case <-time.After(pause.Tick(natsLook)):
		case <-n.removals:
			again = time.After(natsLook) // a handshake may have begun before the removal
			n.recheck(srv)
		case <-again:
			n.recheck(srv)
		case <-moved:
			return
		}
		if n.replica.alone() {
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
		notify.Send(n.removals)
	}
}

// SensesChanged updates the events that workers may hear.
func (n *Slot) SensesChanged() { notify.Send(n.removals) }

// HostsRemoved closes the NATS connections of removed hosts.
func (n *Slot) HostsRemoved() {
	notify.Send(n.removals)
	n.mu.Lock()
	defer n.mu.Unlock()
	for c := range n.passed {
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
func (n *Slot) routes() []string { return n.served(mesh.TagCluster, "%s") }

// URLs lists where NATS is served in the mesh, this host first.
func (n *Slot) URLs() []string {
	var own []string
	if n.cur.Load() != nil {
		own = []string{"nats://" + net.JoinHostPort(n.self.IP(), strconv.Itoa(n.cfg.Port))}
	}
	return append(own, n.served(mesh.TagNATS, "nats://%s")...)
}

func (n *Slot) served(tag, format string) []string {
	var out []string
	for _, m := range n.pool.Tagged(tag) {
		if m.Name != n.self.Name && n.roster.NotEnrolled(m.Name, "") == "" {
			out = append(out, fmt.Sprintf(format, net.JoinHostPort(m.Addr, m.Tags[tag])))
		}
	}
	return out
}
