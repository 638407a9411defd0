package names

import (
	"net/netip"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/wire/reach"
)

// backendTier ranks the ready copies of a port by how likely they are to serve the observing host; lower is better. New
// connections go only to the copies in the best tier that is not empty.
type backendTier int

const (
	inService backendTier = iota
	cordoned              // the copy's host is cordoned; bestBackends counts the copy as in service or as avoided
	avoided               // the network path to the copy has only just recovered
	withdrawn             // an update is about to stop the copy
	doubtful              // the copy's checks have not passed lately, its state is unknown, or large packets do not reach it
	unreachable
	hostDown
)

// rankBackend ranks a copy as a backend for one port, as seen from this host. Ports that route by role, such as to a database's
// primary, close their open connections to a demoted backend. For those ports, rankBackend therefore ignores the mild signals:
// doubtful health, a cordon and a flapping network path.
func (l LocalHostState) rankBackend(c Copy, addr netip.AddrPort, routesByRole bool) backendTier {
	isLocal := c.Host == l.Name
	whole := reach.Path{Host: c.Host, Link: c.Own.IsValid()}
	path, port := l.Paths[whole], l.Paths[reach.Path{Host: c.Host, Link: whole.Link, Port: addr}]

	// A host that is cordoned as unreachable does not avoid its own copies, because they may be the only ones that it can
	// reach.
	cordon := l.Cordons[c.Host]
	underCordon := cordon != "" && (!isLocal || cordon != topology.CordonUnreachable)

	switch {
	case !isLocal && l.Down(c.Host):
		return hostDown
	case path == reach.PathSilent, port == reach.PathSilent:
		return unreachable
	case (c.Doubtful || l.Paths[reach.Path{Host: c.Host}] == reach.PathSmallOnly) && !routesByRole:
		return doubtful
	case c.Withdrawn:
		return withdrawn
	case routesByRole:
		return inService
	// Avoid a host whose connectivity has only just recovered. A single port that has just recovered is not avoided, because
	// the app may merely have been busy.
	case path == reach.PathReturning, path == reach.PathFlapping:
		return avoided
	case underCordon:
		return cordoned
	}
	return inService
}

// allowsReads reports whether a cordon gives no reason to keep reads from the copies on its host.
func allowsReads(c topology.Cordon) bool {
	return c == topology.CordonDisk || c == topology.CordonDiskFull || c == topology.CordonReturning
}

// PathsTo returns the network path to each port of a ready copy on another host, keyed by the port's address.
func (t Table) PathsTo(o LocalHostState) map[netip.AddrPort]reach.Path {
	paths := map[netip.AddrPort]reach.Path{}
	for _, a := range t.Apps {
		for _, c := range a.Copies {
			for name := range c.Ports {
				if addr := o.portOf(c, name); addr.IsValid() && c.Host != o.Name {
					paths[addr] = reach.Path{Host: c.Host, Link: c.Own.IsValid(), Port: addr}
				}
			}
		}
	}
	return paths
}

// BackendsAt returns the backends of a service address or a published port, or nil for another destination.
func (v View) BackendsAt(destination netip.AddrPort) []Backend {
	for _, s := range v.Services {
		for _, p := range s.Ports {
			if s.Addr == destination.Addr() && p.Number == int(destination.Port()) {
				return p.Backends
			}
			if v.Network != nil && p.Publish.IsValid() && p.Publish.Port() == destination.Port() && !v.Range.Contains(destination.Addr()) {
				return v.Published(p)
			}
		}
		if s.Addr == destination.Addr() {
			return s.Others
		}
	}
	return nil
}

// HostOf returns the host whose subnet contains addr, the address of a copy. n may be nil.
func (n *Network) HostOf(addr netip.Addr) (host string, found bool) {
	if n == nil || !n.Range.Contains(addr) {
		return "", false
	}
	for name, p := range n.Hosts {
		if p.Block.Contains(addr) {
			return name, true
		}
	}
	return "", false
}

// Unreached returns the apps that have a port at which this host can reach none of the copies.
func (v View) Unreached() (apps []string) {
	for _, s := range v.Services {
		if !s.IsPerCopyAddress() && !s.Unready && slices.ContainsFunc(s.Ports, func(p Port) bool { return p.Unreachable }) {
			apps = append(apps, s.App)
		}
	}
	return apps
}
