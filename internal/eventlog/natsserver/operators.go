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

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/eventlog"
	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/trust"
)

const (
	// maxAliases limits how many external addresses of this host are remembered. These are the addresses that operators dial
	// to reach it through a NAT.
	maxAliases = 16
	// leaderPollInterval is how often a voter that has just started checks whether it has a leader.
	leaderPollInterval = 250 * time.Millisecond
)

// operatorState tracks the users who connect to this host's NATS server from outside the mesh.
type operatorState struct {
	admitted chan struct{} // cap 1: scopes has a new entry
	// hasHeardLeader is set once this agent has had contact with a leader. Until then, its state is that of its last
	// snapshot, which lacks later tokens and revocations.
	hasHeardLeader atomic.Bool

	mu      sync.Mutex
	scopes  map[string]eventlog.Scope // the scopes that connections were given, by token id
	aliases []net.IP                  // addresses by which operators have reached this host, the latest last
}

// ScopeOf returns the events that an operator's rights cover.
func ScopeOf(r topology.Rights) eventlog.Scope {
	if !r.Allows(topology.CanRead) {
		return eventlog.Scope{}
	}
	return eventlog.Scope{Whole: !r.Scoped(), Apps: r.Apps}
}

// tokenScope returns the scope of an operator's token, if the token is valid at now. It uses this voter's own state, so that
// subscribers stay connected while there is no leader.
func (mgr *Manager) tokenScope(id string, now time.Time) (scope eventlog.Scope, ok bool) {
	node := mgr.raft.Node()
	if node == nil {
		return scope, false
	}
	st := node.State()
	t, ok := st.Token(id)
	if !ok || !t.IsOperatorToken() || t.Expired(now) {
		return scope, false
	}
	return ScopeOf(state.RightsOf(st, t).At(topology.CanRead)), true
}

// admitOperator decides by its certificate whether a user may connect to NATS, and returns the events that the user may
// read. It implements eventlog.ServerConfig.Operator.
func (mgr *Manager) admitOperator(cs tls.ConnectionState) (eventlog.Scope, bool) {
	peer, err := trust.PeerOf(cs)
	if err != nil || peer.Role != trust.RoleToken {
		return eventlog.Scope{Whole: true}, err == nil && peer.Role == trust.RoleOperator
	}
	scope, ok := mgr.tokenScope(peer.Host, time.Now())
	o := &mgr.operators
	o.mu.Lock()
	defer o.mu.Unlock()
	if _, known := o.scopes[peer.Host]; ok && !known {
		o.scopes[peer.Host] = scope
		wakeup.Send(o.admitted)
	}
	return scope, ok
}

// watchOperatorTokens makes the NATS server reauthorize its connections when an operator's token expires, is revoked or has its
// permissions changed. It is idle until an operator connects.
func (mgr *Manager) watchOperatorTokens(ctx context.Context) {
	o := &mgr.operators
	for !o.hasHeardLeader.Load() && ctx.Err() == nil {
		node := mgr.raft.Node()
		fresh := node != nil && mesh.HasRecentLeaderContact(node.Status()) && node.State().MeshID() != ""
		sleep.For(ctx, leaderPollInterval) // the pause also gives Raft time to apply the log
		o.hasHeardLeader.Store(fresh)
	}

	for ctx.Err() == nil {
		var changed <-chan struct{}
		var poll <-chan time.Time
		o.mu.Lock()
		if node := mgr.raft.Node(); len(o.scopes) > 0 {
			poll = time.After(pollInterval) // poll for an expired token, and for a replaced Raft server
			if node != nil {
				changed = node.Changed(node.State().Revision())
			}
		}

		before := len(o.scopes)
		maps.DeleteFunc(o.scopes, func(id string, had eventlog.Scope) bool {
			has, ok := mgr.tokenScope(id, time.Now())
			return !ok || has.Whole != had.Whole || !slices.Equal(has.Apps, had.Apps)
		})
		if len(o.scopes) < before {
			wakeup.Send(mgr.recheckDue)
		}
		o.mu.Unlock()

		select {
		case <-ctx.Done():
		case <-o.admitted:
		case <-changed:
		case <-poll:
		}
	}
}

// clientPortTLS returns the TLS configuration of the client port. Its certificate names the addresses that operators dial,
// so that standard NATS clients accept it.
func (mgr *Manager) clientPortTLS() *tls.Config {
	o := &mgr.operators
	o.mu.Lock()
	defer o.mu.Unlock()
	if err := durable.ReadOrQuarantine(mgr.cfg.AliasFile, 1, &o.aliases, mgr.log, "ganglion nats finds them again"); err != nil {
		mgr.log.Warn("read the addresses at which operators reach NATS", "error", err)
	}

	authority := func() trust.Authority { return mesh.AuthorityOf(mgr.raft.Node()) }
	c := mgr.self.Identity.ServerTLSForStandardClients(authority, func() []net.IP {
		o.mu.Lock()
		defer o.mu.Unlock()
		ips := slices.Clone(o.aliases)
		if ip := net.ParseIP(mgr.self.IP()); ip != nil {
			ips = append(ips, ip)
		}
		return ips
	})

	verify := c.VerifyConnection
	c.VerifyConnection = func(cs tls.ConnectionState) error {
		// Fail the handshake instead of the login: a client retries a failed handshake, but gives up after two refusals by
		// NATS.
		if peer, _ := trust.PeerOf(cs); peer.Role == trust.RoleToken && !o.hasHeardLeader.Load() {
			return errors.New("admit operator: this voter has heard no leader since its start, so it cannot check tokens")
		}
		return verify(cs)
	}
	return c
}

// OperatorURLs lists the NATS URLs to give to an operator. dialled is the name or address by which the operator reached this
// host. If this host runs a NATS server, the URL with that name comes first, because the other addresses may be private.
func (mgr *Manager) OperatorURLs(dialled string) []string {
	var urls []string
	if mgr.server.Load() != nil {
		for _, host := range slices.Compact([]string{dialled, mgr.self.IP()}) {
			urls = append(urls, "tls://"+net.JoinHostPort(host, strconv.Itoa(mgr.cfg.Port)))
		}
		if ip := net.ParseIP(dialled); ip != nil && dialled != mgr.self.IP() {
			mgr.addCertificateIP(ip)
		}
	}
	return append(urls, mgr.otherServerAddrs(mesh.TagNATS, "tls://%s")...)
}

// addCertificateIP adds an IP address to the NATS server's certificate, so that clients that connect to that address accept
// it. This is needed for a public address in front of a NAT. The server cannot discover such an address, because TLS SNI
// carries only host names.
func (mgr *Manager) addCertificateIP(ip net.IP) {
	o := &mgr.operators
	o.mu.Lock()
	defer o.mu.Unlock()
	if slices.ContainsFunc(o.aliases, ip.Equal) {
		return
	}
	o.aliases = append(o.aliases[max(0, len(o.aliases)-maxAliases+1):], ip)
	b, err := durable.Marshal(1, o.aliases)
	if err == nil {
		err = durable.ReplaceNoSync(mgr.cfg.AliasFile, b, 0o600)
	}
	if err != nil {
		mgr.log.Warn("save the addresses at which operators reach NATS; after a restart, ganglion nats finds them again", "error", err)
	}
}

// serveClients starts two background tasks for a ready server. One acknowledges the events that hosts publish, and the other
// watches the operators' tokens. They run until stop is called.
func (mgr *Manager) serveClients(ctx context.Context, srv *eventlog.Server) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() { srv.GiveReceipts(ctx, func() int { return len(mgr.voterIDs()) }) })
	running.Go(func() { mgr.watchOperatorTokens(ctx) })
	return func() {
		cancel()
		running.Wait()
	}
}
