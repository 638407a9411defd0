package network

import (
	"net/netip"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/network/resolver"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
	"github.com/ganglion-mesh/ganglion/internal/wire/names"
	"github.com/ganglion-mesh/ganglion/internal/wire/reach"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// servicesSnapshot is this host's state of all service addresses, as one call of Manager.reconcileServices computed it. It is not modified once it
// is published.
type servicesSnapshot struct {
	table     names.Table
	current   bool
	observer  names.LocalHostState
	view      names.View
	unreached []string              // cached result of view.Unreached
	hosts     map[string]netip.Addr // addresses of all hosts that gossip knows, by name
	nameIndex resolver.AppNameIndex // DNS names within the apps' own networks; empty if view.Network is nil
	dataPlaneStatus

	ports func() map[netip.AddrPort]reach.Path // lazily maps remote copies' ports to network paths; nil before the first Manager.reconcileServices
}

// ServiceDirectory tells this host's copies where other apps are and whether they are up. It shows a new state only after the
// kernel or the forwarder has been updated. It is safe for concurrent use.
type ServiceDirectory struct {
	mu      sync.Mutex
	latest  *servicesSnapshot
	changed chan struct{}
}

// NewServiceDirectory returns an empty Directory. Pass it to New in the Config to have it kept up to date.
func NewServiceDirectory() *ServiceDirectory {
	return &ServiceDirectory{latest: &servicesSnapshot{}, changed: make(chan struct{})}
}

func (d *ServiceDirectory) publish(s *servicesSnapshot) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.latest = s
	close(d.changed)
	d.changed = make(chan struct{})
}

// watch returns the current snapshot, and a channel that is closed when a newer snapshot is published.
func (d *ServiceDirectory) watch() (*servicesSnapshot, <-chan struct{}) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.latest, d.changed
}

// View returns the services with their backends, or false if this host has no names table yet.
func (d *ServiceDirectory) View() (names.View, bool) {
	s, _ := d.watch()
	return s.view, s.view.Services != nil
}

// Changed returns a channel that is closed when View, Addr, Fault, Up or Withdrawn may answer differently.
func (d *ServiceDirectory) Changed() <-chan struct{} {
	_, changed := d.watch()
	return changed
}

// Addr returns the address at which copies of this host reach a port of an app. It returns false
// while this host does not provide that address.
func (d *ServiceDirectory) Addr(ref syntax.Reference) (netip.AddrPort, bool) {
	s, _ := d.watch()
	if s.mode != api.ServicesKernel {
		addr, ok := s.forwarded[ref]
		return addr, ok
	}
	addr, port, ok := s.view.Referred(ref)
	return netip.AddrPortFrom(addr, uint16(port.Number)), ok
}

// Fault returns the error that keeps this host from providing all addresses, or nil.
func (d *ServiceDirectory) Fault() error {
	s, _ := d.watch()
	return s.err
}

// Up reports whether an app is up, so that the apps that wait for it may start; see names.Table.IsAppAvailable.
func (d *ServiceDirectory) Up(app string) bool {
	s, _ := d.watch()
	return s.table.IsAppAvailable(app, s.observer, s.current)
}

// Withdrawn returns how long a local copy was out of load balancing before its assignment changed to the given generation.
// That time counts towards the copy's stop.delay. It returns 0 if the time is unknown.
func (d *ServiceDirectory) Withdrawn(id workload.CopyID, generation uint64) time.Duration {
	s, _ := d.watch()
	if c, _ := s.table.Copy(topology.CopyKey(id), s.observer.Name); s.current && s.err == nil && c.Credit.Generation == generation {
		return c.Credit.Passed
	}
	return 0
}
