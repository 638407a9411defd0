package eventlog

import (
	"crypto/sha256"
	"crypto/tls"
	"encoding/hex"
	"errors"
	"fmt"
	"sync"

	"github.com/nats-io/nats-server/v2/server"
)

// Recheck authorizes every connection again, and closes those of hosts that Authorize now refuses: clients, and routes in
// both directions. Call it when a host has been removed from the mesh, or the rights of an operator have changed.
func (s *Server) Recheck() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.nats == nil {
		return nil
	}
	// A config reload makes nats-server re-authorize its clients and incoming routes, but not the routes that it has
	// dialled. Those are closed only if they fail certificate pinning. So first reload with just the authorized certificates
	// pinned. Then reload without pins, so that new hosts can connect.
	if pinned, gone := s.peers.authorizedKeys(&s.cfg); gone {
		if err := s.reload(func(o *server.Options) { o.Cluster.TLSPinnedCerts = pinned }); err != nil {
			return fmt.Errorf("close NATS routes of removed hosts: %w", err)
		}
	}
	if err := s.reload(func(o *server.Options) { o.Cluster.TLSPinnedCerts = nil }); err != nil {
		return fmt.Errorf("check NATS connections: %w", err)
	}
	return nil
}

// reload changes the options of the running server. The caller holds s.mu.
func (s *Server) reload(change func(*server.Options)) error {
	// Start from the running server's options, including the defaults that it has filled in. A reload treats every
	// difference as a change, and refuses some changes.
	opts := s.opts.Clone()
	change(opts)
	var err error
	if opts.Accounts, err = s.cfg.accounts(); err != nil {
		return err
	}
	if err := s.nats.ReloadOptions(opts); err != nil {
		return err
	}
	s.opts = opts
	return nil
}

// knownPeerServers are the servers that have had a route with this one.
type knownPeerServers struct {
	mu   sync.Mutex
	seen map[string]tls.ConnectionState // by the hash of the certificate's public key, as nats-server pins it

	handshakes waitableCounter // number of verified handshakes with other servers
}

// add notes a verified connection with another server.
func (p *knownPeerServers) add(cs tls.ConnectionState) {
	sum := sha256.Sum256(cs.PeerCertificates[0].RawSubjectPublicKeyInfo)
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.seen == nil {
		p.seen = map[string]tls.ConnectionState{}
	}
	p.seen[hex.EncodeToString(sum[:])] = cs
	p.handshakes.raise(p.handshakes.value() + 1)
}

// authorizedKeys returns the public key hashes of the known servers whose hosts are still in the mesh. gone reports whether any
// known server's host is no longer in the mesh.
func (p *knownPeerServers) authorizedKeys(c *ServerConfig) (keys server.PinnedCertSet, gone bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	keys = server.PinnedCertSet{}
	for key, cs := range p.seen {
		if _, ok := c.hostOf(&cs); ok {
			keys[key] = struct{}{}
		} else {
			gone = true
		}
	}
	return keys, gone
}

// dialTLS returns the TLS configuration for outgoing routes: cfg.RouteTLS, extended to refuse servers of removed hosts.
func (s *Server) dialTLS() *tls.Config {
	return withExtraTLSVerification(s.cfg.RouteTLS, func(cs tls.ConnectionState) error {
		if _, ok := s.cfg.hostOf(&cs); !ok {
			return errors.New("the NATS server there belongs to no host of the mesh")
		}
		s.peers.add(cs)
		return nil
	})
}
