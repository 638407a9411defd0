package services

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/agent/services/resolver"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/health"
	"github.com/ganglion-mesh/ganglion/internal/notify"
)

// naming gives the service addresses their names. It has a goroutine of its own, because a disk
// or systemd-resolved may hang.
type naming struct {
	host  Host
	zone  string
	notes *mesh.Notes
	named bool // this agent or an earlier one may have left names on the host

	hosts    resolver.HostsFile
	server   *resolver.Server // nil: not listening
	resolved resolver.Resolved

	places atomic.Pointer[[]string] // that hold the names now
}

func newNaming(host Host, zone string, notes *mesh.Notes) *naming {
	return &naming{host: host, zone: zone, notes: notes, named: isInstalled(host.Dir), hosts: resolver.HostsFile{Path: host.HostsFile}}
}

// run follows the directory until ctx ends. /etc/hosts keeps its block afterwards.
func (n *naming) run(ctx context.Context, d *Directory) {
	defer n.stopServer()
	var watching sync.WaitGroup
	defer watching.Wait()
	rewritten := make(chan struct{}, 1)
	watchHosts := sync.OnceFunc(func() { // if the watch fails, the Keeper's next step mends the file
		watching.Go(func() { _ = resolver.WatchFile(ctx, n.host.HostsFile, func() { notify.Send(rewritten) }) })
	})
	for {
		s, changed := d.watch()
		var err error
		switch {
		case n.host.DNS && s.mode == api.ServicesKernel && len(s.view.Services) > 0:
			watchHosts()
			err = n.set(ctx, s)
		case n.named && (!n.host.DNS || s.table.Range.IsValid()):
			err = n.remove()
		}
		if ctx.Err() != nil {
			return
		}
		note := ""
		if err != nil {
			note = "names of apps may not resolve: " + err.Error() + `; dns = "off" in agent.hcl turns names off`
		}
		n.notes.Set(health.HostNetwork, "names", note)
		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-rewritten:
		}
	}
}

// set puts the names in each place that takes them, and returns the first error.
func (n *naming) set(ctx context.Context, s *snapshot) (first error) {
	n.named = true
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
	runs, err := n.resolved.Set(ctx, zone, topology.SpareAddr(s.table.Range))
	if runs {
		places = append(places, api.NamesResolved)
	}
	return cmp.Or(first, err)
}

func (n *naming) remove() error {
	n.stopServer()
	n.places.Store(nil)
	err := cmp.Or(n.hosts.Set(nil), n.resolved.Remove())
	n.named = err != nil
	return err
}

func (n *naming) stopServer() {
	if n.server != nil {
		n.server.Close()
		n.server = nil
	}
}

// list returns the places that hold the names. It is safe for concurrent use.
func (n *naming) list() []string {
	if places := n.places.Load(); places != nil {
		return *places
	}
	return []string{}
}
