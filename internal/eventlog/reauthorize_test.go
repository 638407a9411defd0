package eventlog

import (
	"crypto/tls"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

// A host that is removed while it is connected is cut off by the next check: its
// client, and its server's routes, whoever opened them. Others are not disturbed.
func TestRemovedHostIsCutOff(t *testing.T) {
	ca := newTestCA(t)
	var removed atomic.Bool
	config := func(host string, routes ...*Server) ServerConfig {
		cfg := serverConfig(t, ca, host)
		for _, s := range routes {
			cfg.Routes = append(cfg.Routes, fmt.Sprintf("127.0.0.1:%d", s.ClusterPort()))
		}
		return cfg
	}
	careful := func(cfg ServerConfig) ServerConfig {
		cfg.Authorize = func(cs tls.ConnectionState) (string, bool) {
			host, ok := commonName(cs)
			return host, ok && !(host == "h9" && removed.Load())
		}
		return cfg
	}
	h2, _ := startServer(t, careful(config("h2")))
	h9, _ := startServer(t, config("h9", h2))
	h1, _ := startServer(t, careful(config("h1", h2, h9)))
	waittest.Until(t, "three servers are routed to each other", func() bool { return h1.Peers() == 2 && h2.Peers() == 2 && h9.Peers() == 2 })

	stays, _ := client(t, h1.ClientURL(), secure(t, ca, "h3"))
	_, tlsOfRemoved := ca.tls(t, "h9")
	goes, err := nats.Connect(h1.ClientURL(), nats.Secure(tlsOfRemoved), nats.NoReconnect())
	if err != nil {
		t.Fatal(err)
	}
	defer goes.Close()

	removed.Store(true)
	for _, s := range []*Server{h1, h2} {
		if err := s.Recheck(); err != nil {
			t.Fatal(err)
		}
	}
	waittest.Until(t, "the client of the removed host is cut off", goes.IsClosed)
	waittest.Until(t, "its server is cut off", func() bool { return h9.Peers() == 0 })
	waittest.Until(t, "the others are routed to each other", func() bool { return h1.Peers() == 1 && h2.Peers() == 1 })
	if stays.Stats().Reconnects > 0 || !stays.IsConnected() {
		t.Error("the client of another host lost its connection")
	}
}

// A client accepts nothing from the server of a removed host, not even confirmations, and
// connects to another server.
func TestClientDisconnectsFromARemovedServer(t *testing.T) {
	ca := newTestCA(t)
	s, _ := startServer(t, serverConfig(t, ca, "h9"))
	r := open(t, t.TempDir())
	running(t, r.Run)
	other, _ := startServer(t, serverConfig(t, ca, "h1"))
	heard := collect(t, other.ClientURL())
	_, clientTLS := ca.tls(t, "h2")
	var removed atomic.Bool
	p := publisherFor(t, r, func(c *PublisherConfig) {
		c.Servers = func() []string {
			if removed.Load() {
				return []string{s.ClientURL(), other.ClientURL()}
			}
			return []string{s.ClientURL()}
		}
		c.TLS = clientTLS
		c.Refuse = func(cs tls.ConnectionState) error {
			if host, _ := commonName(cs); host == "h9" && removed.Load() {
				return errors.New("h9 was removed")
			}
			return nil
		}
	})
	running(t, p.Run)
	mustAppend(t, r, started(1))
	waittest.Until(t, "an event is confirmed", func() bool { return p.Confirmed() == 1 })
	removed.Store(true)
	mustAppend(t, r, started(2))
	waittest.Until(t, "the event goes to another server", func() bool { return heard.id(2) != "" })
}
