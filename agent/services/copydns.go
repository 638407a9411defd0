package services

import (
	"context"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/copies"
	"github.com/ganglion-mesh/ganglion/agent/names"
	"github.com/ganglion-mesh/ganglion/agent/services/kernel"
	"github.com/ganglion-mesh/ganglion/agent/services/resolver"
	"github.com/ganglion-mesh/ganglion/internal/health"
	"github.com/ganglion-mesh/ganglion/workload"
	"github.com/ganglion-mesh/ganglion/workload/netns"
)

const (
	// dnsHeartbeatInterval is how often the copies' DNS server sends a heartbeat packet. The nftables rules direct queries
	// to that server only while they see its heartbeats.
	dnsHeartbeatInterval = kernel.DNSLapse * 2 / 5
	// copyReportTimeout is how long a DNS query waits for the copy that sent it to become known. A program may send a query
	// before the copies manager has reported its start or adoption.
	copyReportTimeout = 2 * time.Second
)

// updateNeighbourNames computes the names by which apps in one network find each other, stores them in s.sets, and passes
// them to the workload driver if they have changed. It runs before snapshot s is published, so a copy that waited for that
// snapshot starts with its names in place.
func (k *Keeper) updateNeighbourNames(before, s *snapshot) {
	if s.view.Network == nil {
		return
	}
	if s.sets = resolver.NewSets(k.namePublisher.zone, s.table, s.view); !s.sets.Equal(before.sets) {
		k.cfg.SetNeighbours(s.sets.Neighbours)
	}
}

// copyDNS runs the DNS server of the copies with a network of their own. It belongs to one goroutine.
type copyDNS struct {
	keeper        *Keeper
	sources       dnsClientIndex
	server        *resolver.CopyServer // nil: not listening
	self          names.Peer           // this host in the overlay network; the server listens on its gateway address
	replaced      int                  // how often the nftables table had been replaced at the last heartbeat
	lastHeartbeat time.Time
}

// serveCopyDNS runs the copies' DNS server until ctx ends, and updates its records whenever the services change. Once it has
// stopped, the kernel sends the copies' queries to the host's name server.
func (k *Keeper) serveCopyDNS(ctx context.Context) {
	c := &copyDNS{keeper: k, sources: dnsClientIndex{copies: k.cfg.Copies}}
	defer c.stop()
	for {
		s, changed := k.cfg.Directory.watch()
		note := ""
		if err := c.applySnapshot(ctx, s); err != nil {
			note = "copies with a network of their own find apps only in /etc/hosts: " + err.Error()
		}
		k.cfg.Notes.Set(health.HostNetwork, "names of copies", note)
		var renew <-chan time.Time
		if c.server != nil {
			renew = time.After(dnsHeartbeatInterval - time.Since(c.lastHeartbeat))
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-renew:
		}
	}
}

func (c *copyDNS) applySnapshot(ctx context.Context, s *snapshot) (err error) {
	if s.view.Self.Block != c.self.Block || s.mode != api.ServicesKernel {
		c.stop()
	}
	if s.view.Network == nil || s.mode != api.ServicesKernel {
		return nil
	}

	zone := resolver.Zone{Name: c.keeper.namePublisher.zone, View: s.view, Hosts: s.hosts}
	if c.server == nil {
		c.self, c.lastHeartbeat = s.view.Self, time.Time{}
		c.server, err = resolver.ListenForCopies(ctx, resolver.CopyConfig{
			Addr: netip.AddrPortFrom(c.self.Gateway(), netns.DNSPort), Block: c.self.Block, AppAt: c.sources.appAt, DialFrom: c.sources.dialFrom, Upstream: c.keeper.provider.upstream,
		}, zone, s.sets)
		if err != nil {
			return err
		}
	}
	c.server.Set(zone, s.sets)

	// The kernel sends queries to this server only while the server sends heartbeats. After a gap in the heartbeats, end the
	// flows that went to the fallback name server, so that their clients return to this server.
	since := time.Since(c.lastHeartbeat)
	lapsed := since >= kernel.DNSLapse || s.replaced != c.replaced
	if lapsed || since >= dnsHeartbeatInterval {
		c.server.Signal([]byte(kernel.DNSAlive))
		c.lastHeartbeat, c.replaced = time.Now(), s.replaced
	}
	if lapsed {
		c.endFlows(false)
	}
	return nil
}

func (c *copyDNS) stop() {
	if c.server != nil {
		c.server.Signal([]byte(kernel.DNSGone))
		c.server.Close()
		c.server = nil
		c.endFlows(true)
	}
}

func (c *copyDNS) endFlows(toAgent bool) {
	if err := kernel.EndDNSFlows(c.self, toAgent); err != nil {
		c.keeper.cfg.Logger.Warn("a copy that keeps its socket for DNS may not find names", "error", err)
	}
}

// dnsClientIndex maps the source address of a DNS query to the copy that sent it. It is safe for concurrent use.
type dnsClientIndex struct {
	copies *copies.Manager

	mu    sync.Mutex
	apps  map[netip.Addr]dnsClient
	stale <-chan struct{} // closed when apps is out of date
}

// dnsClient is the network namespace of a copy, and the app that owns that network.
type dnsClient struct {
	app    string
	net    workload.Net
	oneOff bool // only a one-off command runs in the network
}

// dialFrom opens a connection from inside a copy's network namespace. The copy is identified by its IP address. This ensures
// that an app's custom name servers (run.dns) work only if the copy itself may reach them.
func (s *dnsClientIndex) dialFrom(ctx context.Context, from netip.Addr, network, to string) (conn net.Conn, err error) {
	apps, _ := s.byAddr()
	err = netns.Inside(apps[from].net, func() (err error) {
		conn, err = new(net.Dialer).DialContext(ctx, network, to)
		return err
	})
	return conn, err
}

func (s *dnsClientIndex) appAt(ctx context.Context, addr netip.Addr) (app string, client, ok bool) {
	for timeout := time.After(copyReportTimeout); ; {
		apps, stale := s.byAddr()
		if found, ok := apps[addr]; ok {
			return found.app, found.oneOff, true
		}
		select {
		case <-stale:
		case <-timeout:
			return "", false, false
		case <-ctx.Done():
			return "", false, false
		}
	}
}

func (s *dnsClientIndex) byAddr() (map[netip.Addr]dnsClient, <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if changed := s.copies.Changed(); changed != s.stale {
		s.apps, s.stale = map[netip.Addr]dnsClient{}, changed
		for _, c := range s.copies.Reports() {
			if c.Addr.IsValid() {
				s.apps[c.Addr] = dnsClient{app: c.NetApp, net: c.Net}
			}
		}
		for n, app := range s.copies.OneOffNetworks() {
			if _, shared := s.apps[n.Addr]; !shared {
				s.apps[n.Addr] = dnsClient{app: app, net: n, oneOff: true}
			}
		}
	}
	return s.apps, s.stale
}
