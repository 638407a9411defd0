package network

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/network/resolver"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
)

// namePublisher publishes the names of service addresses in /etc/hosts, DNS and systemd-resolved. It runs in its own
// goroutine, because a disk or systemd-resolved may hang.
type namePublisher struct {
	host         HostSettings
	zone         string
	warnings     *mesh.HostWarnings
	mayHaveNames bool // entries may exist in /etc/hosts or systemd-resolved, even from an earlier run

	hosts    resolver.HostsFile
	server   *resolver.Server // nil: not listening
	resolved resolver.SystemdResolved

	places atomic.Pointer[[]string] // where the names are published now, as api.Names* values
}

func newNamePublisher(host HostSettings, zone string, warnings *mesh.HostWarnings) *namePublisher {
	return &namePublisher{
		host: host, zone: zone, warnings: warnings, mayHaveNames: hasNetworkSetupMarker(host.Dir),
		hosts: resolver.HostsFile{Path: host.HostsFile},
	}
}

// run republishes the names whenever the services or the hosts file change, until ctx ends. It leaves the entries in
// /etc/hosts when it stops.
func (n *namePublisher) run(ctx context.Context, d *ServiceDirectory) {
	defer n.stopServer()
	var watching sync.WaitGroup
	defer watching.Wait()
	rewritten := make(chan struct{}, 1)
	watchHosts := sync.OnceFunc(func() { // if the watch fails, the periodic update still repairs the file
		watching.Go(func() { _ = resolver.WatchFile(ctx, n.host.HostsFile, func() { wakeup.Send(rewritten) }) })
	})

	for {
		s, changed := d.watch()
		var err error
		switch {
		case n.host.DNS && s.mode == api.ServicesKernel && len(s.view.Services) > 0:
			watchHosts()
			err = n.publish(ctx, s)
		case n.mayHaveNames && (!n.host.DNS || s.table.Range.IsValid()):
			err = n.remove()
		}
		if ctx.Err() != nil {
			return
		}

		note := ""
		if err != nil {
			note = "names of apps may not resolve: " + err.Error() + `; dns = "off" in agent.hcl turns names off`
		}
		n.warnings.Set(troubles.HostNetwork, "names", note)
		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-rewritten:
		}
	}
}

// publish writes the names to the hosts file, the DNS server and systemd-resolved, and returns the first error.
func (n *namePublisher) publish(ctx context.Context, s *servicesSnapshot) (first error) {
	n.mayHaveNames = true
	zone, places := resolver.Zone{Name: n.zone, View: s.view, Hosts: s.hosts}, []string{}
	defer n.places.Store(&places)
	if first = n.hosts.Set(zone.HostsBlock()); first == nil {
		places = append(places, api.NamesHosts)
	}

	var err error
	if n.server != nil {
		n.server.Set(zone)
	} else if n.server, err = resolver.Listen(resolver.Addr, zone); err != nil {
		return cmp.Or(first, err)
	}
	places = append(places, api.NamesDNS)

	runs, err := n.resolved.RegisterZone(ctx, zone, state.ReservedLastAddr(s.table.Range))
	if runs {
		places = append(places, api.NamesResolved)
	}
	return cmp.Or(first, err)
}

func (n *namePublisher) remove() error {
	n.stopServer()
	n.places.Store(nil)
	err := cmp.Or(n.hosts.Set(nil), n.resolved.Remove())
	n.mayHaveNames = err != nil
	return err
}

func (n *namePublisher) stopServer() {
	if n.server != nil {
		n.server.Close()
		n.server = nil
	}
}

// publishedLocations returns where the names are published, such as the hosts file or DNS. It is safe for concurrent use.
func (n *namePublisher) publishedLocations() []string {
	if places := n.places.Load(); places != nil {
		return *places
	}
	return []string{}
}
