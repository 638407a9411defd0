package network

import (
	"context"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/copies"
	"github.com/ganglion-mesh/ganglion/internal/network/kernel"
	"github.com/ganglion-mesh/ganglion/internal/network/resolver"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
	"github.com/ganglion-mesh/ganglion/internal/wire/names"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/netns"
)

const (
	// dnsHeartbeatInterval is how often the copies' DNS server sends a heartbeat packet. The nftables rules direct queries
	// to that server only while they see its heartbeats.
	dnsHeartbeatInterval = kernel.DNSLapse * 2 / 5
	// copyReportTimeout is how long a DNS query waits for the copy that sent it to become known. A program may send a query
	// before the copies manager has reported its start or adoption.
	copyReportTimeout = 2 * time.Second
)

// updateCopyHostsEntries computes the names by which apps in one network find each other, stores them in s.sets, and passes
// them to the workload driver if they have changed. It runs before snapshot s is published, so a copy that waited for that
// snapshot starts with its names in place.
func (m *Manager) updateCopyHostsEntries(previous, s *servicesSnapshot) {
	if s.view.Network == nil {
		return
	}
	if s.nameIndex = resolver.NewAppNameIndex(m.namePublisher.zone, s.table, s.view); !s.nameIndex.Equal(previous.nameIndex) {
		m.cfg.SetNeighbours(s.nameIndex.HostsFileEntries)
	}
}

// dnsServerForCopies runs the DNS server of the copies with a network of their own. It belongs to one goroutine.
type dnsServerForCopies struct {
	manager           *Manager
	sources           dnsClientIndex
	server            *resolver.WorkloadDNSServer // nil: not listening
	self              names.Peer                  // this host in the overlay network; the server listens on its gateway address
	tableReplacements int                         // how often the nftables table had been replaced at the last heartbeat
	lastHeartbeat     time.Time
}

// serveCopyDNS runs the copies' DNS server until ctx ends, and updates its records whenever the services change. Once it has
// stopped, the kernel sends the copies' queries to the host's name server.
func (m *Manager) serveCopyDNS(ctx context.Context) {
	c := &dnsServerForCopies{manager: m, sources: dnsClientIndex{copies: m.cfg.Copies}}
	defer c.stop()
	for {
		s, changed := m.cfg.Directory.watch()
		note := ""
		if err := c.applySnapshot(ctx, s); err != nil {
			note = "copies with a network of their own find apps only in /etc/hosts: " + err.Error()
		}
		m.cfg.Notes.Set(troubles.HostNetwork, "names of copies", note)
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

func (c *dnsServerForCopies) applySnapshot(ctx context.Context, s *servicesSnapshot) (err error) {
	if s.view.Self.Block != c.self.Block || s.mode != api.ServicesKernel {
		c.stop()
	}
	if s.view.Network == nil || s.mode != api.ServicesKernel {
		return nil
	}

	zone := resolver.Zone{Name: c.manager.namePublisher.zone, View: s.view, Hosts: s.hosts}
	if c.server == nil {
		c.self, c.lastHeartbeat = s.view.Self, time.Time{}
		c.server, err = resolver.ListenForCopies(ctx, resolver.WorkloadDNSConfig{
			Addr: netip.AddrPortFrom(c.self.Gateway(), netns.DNSPort), Block: c.self.Block,
			AppAt: c.sources.appAt, DialFrom: c.sources.dialFrom, Upstream: c.manager.dataPlane.upstream,
		}, zone, s.nameIndex)
		if err != nil {
			return err
		}
	}
	c.server.SetRecords(zone, s.nameIndex)

	// The kernel sends queries to this server only while the server sends heartbeats. After a gap in the heartbeats, end the
	// flows that went to the fallback name server, so that their clients return to this server.
	since := time.Since(c.lastHeartbeat)
	lapsed := since >= kernel.DNSLapse || s.replaced != c.tableReplacements
	if lapsed || since >= dnsHeartbeatInterval {
		c.server.SendHeartbeat([]byte(kernel.DNSAlive))
		c.lastHeartbeat, c.tableReplacements = time.Now(), s.replaced
	}
	if lapsed {
		c.flushDNSConntrack(false)
	}
	return nil
}

func (c *dnsServerForCopies) stop() {
	if c.server != nil {
		c.server.SendHeartbeat([]byte(kernel.DNSGone))
		c.server.Close()
		c.server = nil
		c.flushDNSConntrack(true)
	}
}

func (c *dnsServerForCopies) flushDNSConntrack(servedByAgent bool) {
	if err := kernel.EndDNSFlows(c.self, servedByAgent); err != nil {
		c.manager.cfg.Logger.Warn("a copy that keeps its socket for DNS may not find names", "error", err)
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
func (i *dnsClientIndex) dialFrom(ctx context.Context, copyAddr netip.Addr, network, address string) (conn net.Conn, err error) {
	apps, _ := i.byAddr()
	err = netns.RunInNamespace(apps[copyAddr].net, func() (err error) {
		conn, err = new(net.Dialer).DialContext(ctx, network, address)
		return err
	})
	return conn, err
}

func (i *dnsClientIndex) appAt(ctx context.Context, addr netip.Addr) (app string, oneOff, ok bool) {
	for timeout := time.After(copyReportTimeout); ; {
		apps, stale := i.byAddr()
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

func (i *dnsClientIndex) byAddr() (map[netip.Addr]dnsClient, <-chan struct{}) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if changed := i.copies.Changed(); changed != i.stale {
		i.apps, i.stale = map[netip.Addr]dnsClient{}, changed
		for _, c := range i.copies.Reports() {
			if c.Addr.IsValid() {
				i.apps[c.Addr] = dnsClient{app: c.NetApp, net: c.Net}
			}
		}
		for n, app := range i.copies.OneOffNetworks() {
			if _, shared := i.apps[n.Addr]; !shared {
				i.apps[n.Addr] = dnsClient{app: app, net: n, oneOff: true}
			}
		}
	}
	return i.apps, i.stale
}
