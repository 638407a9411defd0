package natsserver

import (
	"context"
	"crypto/tls"
	"errors"
	"maps"
	"net"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/durable"
	"github.com/ganglion-mesh/ganglion/internal/notify"
	"github.com/ganglion-mesh/ganglion/internal/pause"
	"github.com/ganglion-mesh/ganglion/trust"
)

const (
	// maxAliases is how many addresses of a NAT before this host are remembered.
	maxAliases = 16
	// leaderLook is how often a voter that has just started looks for its first leader.
	leaderLook = 250 * time.Millisecond
)

// operators is what a Slot knows of the operators who subscribe at its server.
type operators struct {
	admitted chan struct{} // cap 1: scopes has a new entry
	// informed is set once this agent has heard a leader. Until then, its state is that of its
	// last snapshot, which lacks later tokens and revocations.
	informed atomic.Bool

	mu      sync.Mutex
	scopes  map[string]events.Scope // that connections have got, by the id of their token
	aliases []net.IP                // by which operators have reached this host, the latest last
}

// ScopeOf returns the events that an operator's rights cover.
func ScopeOf(r topology.Rights) events.Scope {
	if !r.Allows(topology.CanRead) {
		return events.Scope{}
	}
	return events.Scope{Whole: !r.Scoped(), Apps: r.Apps}
}

// tokenScope returns the scope of an operator's token that is valid at now, by this voter's own
// state. So subscribers stay while there is no leader.
func (n *Slot) tokenScope(id string, now time.Time) (scope events.Scope, ok bool) {
	node := n.raft.Node()
	if node == nil {
		return scope, false
	}
	state := node.State()
	t, ok := state.Token(id)
	if !ok || !t.OfOperator() || t.Expired(now) {
		return scope, false
	}
	return ScopeOf(topology.RightsOf(state, t)), true
}

// admitOperator implements events.ServerConfig.Operator.
func (n *Slot) admitOperator(cs tls.ConnectionState) (events.Scope, bool) {
	peer, err := trust.PeerOf(cs)
	if err != nil || peer.Role != trust.RoleToken {
		return events.Scope{Whole: true}, err == nil && peer.Role == trust.RoleOperator
	}
	scope, ok := n.tokenScope(peer.Host, time.Now())
	o := &n.operators
	o.mu.Lock()
	defer o.mu.Unlock()
	if _, known := o.scopes[peer.Host]; ok && !known {
		o.scopes[peer.Host] = scope
		notify.Send(o.admitted)
	}
	return scope, ok
}

// watchTokens has the connections checked again when a token that was used here ends or covers
// other apps. It sleeps while no operator has connected.
func (n *Slot) watchTokens(ctx context.Context) {
	o := &n.operators
	for !o.informed.Load() && ctx.Err() == nil {
		node := n.raft.Node()
		fresh := node != nil && mesh.FreshVoter(node.Status()) && node.State().MeshID() != ""
		pause.For(ctx, leaderLook) // also lets the log be applied
		o.informed.Store(fresh)
	}
	for ctx.Err() == nil {
		var changed <-chan struct{}
		var look <-chan time.Time
		o.mu.Lock()
		if node := n.raft.Node(); len(o.scopes) > 0 {
			look = time.After(natsLook) // for an expiry, and for a replaced Raft server
			if node != nil {
				changed = node.Changed(node.State().Revision())
			}
		}
		before := len(o.scopes)
		maps.DeleteFunc(o.scopes, func(id string, had events.Scope) bool {
			has, ok := n.tokenScope(id, time.Now())
			return !ok || has.Whole != had.Whole || !slices.Equal(has.Apps, had.Apps)
		})
		if len(o.scopes) < before {
			notify.Send(n.removals)
		}
		o.mu.Unlock()
		select {
		case <-ctx.Done():
		case <-o.admitted:
		case <-changed:
		case <-look:
		}
	}
}

// clientPortTLS shows stock clients a certificate for the address that they have dialled.
func (n *Slot) clientPortTLS() *tls.Config {
	o := &n.operators
	o.mu.Lock()
	defer o.mu.Unlock()
	if err := durable.ReadOrSetAside(n.cfg.AliasFile, 1, &o.aliases, n.log, "ganglion nats finds them again"); err != nil {
		n.log.Warn("read the addresses at which operators reach NATS", "error", err)
	}
	authority := func() trust.Authority { return mesh.AuthorityOf(n.raft.Node()) }
	c := n.self.Identity.StockTLS(authority, func() []net.IP {
		o.mu.Lock()
		defer o.mu.Unlock()
		ips := slices.Clone(o.aliases)
		if ip := net.ParseIP(n.self.IP()); ip != nil {
			ips = append(ips, ip)
		}
		return ips
	})
	verify := c.VerifyConnection
	c.VerifyConnection = func(cs tls.ConnectionState) error {
		// A client tries again after a failed handshake, but gives up after two refusals by NATS.
		if peer, _ := trust.PeerOf(cs); peer.Role == trust.RoleToken && !o.informed.Load() {
			return errors.New("admit operator: this voter has heard no leader since its start, so it cannot check tokens")
		}
		return verify(cs)
	}
	return c
}

// OperatorURLs lists where an operator subscribes who has reached this host's mesh port by a name
// or an address. That one comes first if this host has a server, because the others may be private.
func (n *Slot) OperatorURLs(dialled string) []string {
	var urls []string
	if n.cur.Load() != nil {
		for _, host := range slices.Compact([]string{dialled, n.self.IP()}) {
			urls = append(urls, "tls://"+net.JoinHostPort(host, strconv.Itoa(n.cfg.Port)))
		}
		if ip := net.ParseIP(dialled); ip != nil && dialled != n.self.IP() {
			n.addAlias(ip)
		}
	}
	return append(urls, n.served(mesh.TagNATS, "tls://%s")...)
}

// addAlias puts an address into the server's certificate. A TLS client sends the name that it has
// dialled, but not the address, and a NAT hides it.
func (n *Slot) addAlias(ip net.IP) {
	o := &n.operators
	o.mu.Lock()
	defer o.mu.Unlock()
	if slices.ContainsFunc(o.aliases, ip.Equal) {
		return
	}
	o.aliases = append(o.aliases[max(0, len(o.aliases)-maxAliases+1):], ip)
	b, err := durable.Marshal(1, o.aliases)
	if err == nil {
		err = durable.Swap(n.cfg.AliasFile, b, 0o600)
	}
	if err != nil {
		n.log.Warn("save the addresses at which operators reach NATS; after a restart, ganglion nats finds them again", "error", err)
	}
}

// serveClients runs what a ready server needs for publishers and operators, until stop is called.
func (n *Slot) serveClients(ctx context.Context, srv *events.Server) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() { srv.GiveReceipts(ctx, func() int { return len(n.voterIDs()) }) })
	running.Go(func() { n.watchTokens(ctx) })
	return func() {
		cancel()
		running.Wait()
	}
}
