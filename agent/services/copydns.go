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
	// renewEvery is how often the DNS server of the copies signals to the kernel that it answers.
	renewEvery = kernel.DNSLapse * 2 / 5
	// reportWait is how long a query waits for the report of its copy. A program may ask before its
	// start, or its adoption, is reported.
	reportWait = 2 * time.Second
)

// nameNeighbours gives s its sets, and passes changed ones to the driver. That comes before s is
// published, so a copy that waited for s starts with its names.
func (k *Keeper) nameNeighbours(before, s *snapshot) {
	if s.view.Network == nil {
		return
	}
	if s.sets = resolver.NewSets(k.naming.zone, s.table, s.view); !s.sets.Equal(before.sets) {
		k.cfg.SetNeighbours(s.sets.Neighbours)
	}
}

// copyDNS runs the DNS server of the copies with a network of their own. It belongs to one goroutine.
type copyDNS struct {
	k        *Keeper
	sources  sources
	server   *resolver.CopyServer // nil: not listening
	self     names.Peer           // for which it listens
	replaced int                  // see provided
	renewed  time.Time
}

// serveCopies follows the directory until ctx ends. The kernel then sends the queries of copies to
// the host's name server.
func (k *Keeper) serveCopies(ctx context.Context) {
	c := &copyDNS{k: k, sources: sources{copies: k.cfg.Copies}}
	defer c.stop()
	for {
		s, changed := k.cfg.Directory.watch()
		note := ""
		if err := c.follow(ctx, s); err != nil {
			note = "copies with a network of their own find apps only in /etc/hosts: " + err.Error()
		}
		k.cfg.Notes.Set(health.HostNetwork, "names of copies", note)
		var renew <-chan time.Time
		if c.server != nil {
			renew = time.After(renewEvery - time.Since(c.renewed))
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-renew:
		}
	}
}

func (c *copyDNS) follow(ctx context.Context, s *snapshot) (err error) {
	if s.view.Self.Block != c.self.Block || s.mode != api.ServicesKernel {
		c.stop()
	}
	if s.view.Network == nil || s.mode != api.ServicesKernel {
		return nil
	}
	zone := resolver.Zone{Name: c.k.naming.zone, View: s.view, Hosts: s.hosts}
	if c.server == nil {
		c.self, c.renewed = s.view.Self, time.Time{}
		c.server, err = resolver.ListenForCopies(ctx, resolver.CopyConfig{
			Addr: netip.AddrPortFrom(c.self.Gateway(), netns.DNSPort), Block: c.self.Block, AppAt: c.sources.appAt, DialFrom: c.sources.dialFrom, Upstream: c.k.provider.upstream,
		}, zone, s.sets)
		if err != nil {
			return err
		}
	}
	c.server.Set(zone, s.sets)
	since := time.Since(c.renewed)
	lapsed := since >= kernel.DNSLapse || s.replaced != c.replaced
	if lapsed || since >= renewEvery {
		c.server.Signal([]byte(kernel.DNSAlive))
		c.renewed, c.replaced = time.Now(), s.replaced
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
		c.k.cfg.Logger.Warn("a copy that keeps its socket for DNS may not find names", "error", err)
	}
}

// sources finds the copy behind a query. It is safe for concurrent use.
type sources struct {
	copies *copies.Manager

	mu    sync.Mutex
	apps  map[netip.Addr]source
	stale <-chan struct{} // closed when apps is out of date
}

// source is the network of a copy, with the app that owns it.
type source struct {
	app    string
	net    workload.Net
	client bool // only a one-off command runs in it
}

// dialFrom connects as a copy does. So the servers of run.dns are those that the copy itself may reach.
func (s *sources) dialFrom(ctx context.Context, from netip.Addr, network, to string) (conn net.Conn, err error) {
	apps, _ := s.current()
	err = netns.Inside(apps[from].net, func() (err error) {
		conn, err = new(net.Dialer).DialContext(ctx, network, to)
		return err
	})
	return conn, err
}

func (s *sources) appAt(ctx context.Context, addr netip.Addr) (app string, client, ok bool) {
	for giveUp := time.After(reportWait); ; {
		apps, stale := s.current()
		if found, ok := apps[addr]; ok {
			return found.app, found.client, true
		}
		select {
		case <-stale:
		case <-giveUp:
			return "", false, false
		case <-ctx.Done():
			return "", false, false
		}
	}
}

func (s *sources) current() (map[netip.Addr]source, <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if changed := s.copies.Changed(); changed != s.stale {
		s.apps, s.stale = map[netip.Addr]source{}, changed
		for _, c := range s.copies.Reports() {
			if c.Addr.IsValid() {
				s.apps[c.Addr] = source{app: c.NetApp, net: c.Net}
			}
		}
		for n, app := range s.copies.OneOffNetworks() {
			if _, shared := s.apps[n.Addr]; !shared {
				s.apps[n.Addr] = source{app: app, net: n, client: true}
			}
		}
	}
	return s.apps, s.stale
}
