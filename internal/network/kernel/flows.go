package kernel

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/flows"
	"github.com/ganglion-mesh/ganglion/internal/network/rtnl"
	"github.com/ganglion-mesh/ganglion/internal/wire/names"
)

// EndFlows deletes the conntrack entries that send service traffic to former backends, so that the next packet is
// load-balanced again. This redirects UDP flows and pending TCP connection attempts. Established TCP connections are cut
// only if the backend is on one of the dead hosts, or has lost a required role such as primary.
//
// Other established connections to former backends stay open. EndFlows returns the addresses of those backends' hosts.
func EndFlows(view names.View, deadHosts []netip.Addr) (connectedHosts []netip.Addr, err error) {
	s := &staleFlowFilter{
		view: view, published: map[netip.AddrPort][]names.Backend{},
		services: make(map[netip.Addr]names.Service, len(view.Services)), deadHosts: deadHosts, ranges: rangesOf(view),
	}
	for _, service := range view.Services {
		s.services[service.Addr] = service
		for _, p := range service.Ports {
			if p.Selected {
				s.rolePorts = append(s.rolePorts, roleRestrictedPort{service.Addr, p})
			}
		}
		for _, p := range publishedPorts(service) {
			if p.Local {
				p.Backends = view.Published(p)
			}
			s.published[p.Publish] = append(s.published[p.Publish], p.Backends...)
		}
	}

	if len(s.published)+len(s.ranges) > 0 {
		addrs, _ := netlink.AddrList(nil, unix.AF_INET) // on error, flows that predate their published port are left to time out
		for _, a := range addrs {
			s.localAddrs = append(s.localAddrs, rtnl.Addr(a.IP))
		}
	}

	// Reset the client of an established connection too: one that only reads would otherwise wait for ever.
	var ended []flows.Flow
	resetClient := func(f flows.Flow) {
		if f.TCPState >= nl.TCP_CONNTRACK_ESTABLISHED {
			ended = append(ended, f)
			_ = destroySocket(f.Client, f.Dest)
		}
	}
	if err := flows.Delete(addressFamily(view.Range.Addr()), s.match, resetClient); err != nil {
		return s.hostsLeftOpen, fmt.Errorf("delete conntrack entries of service addresses: %w", err)
	}
	// destroySocket reaches only clients in the host's network namespace. Make clients in other namespaces send an ACK,
	// which is answered with a reset now that the conntrack entry is gone.
	return s.hostsLeftOpen, provokeClientACKs(ended)
}

// staleFlowFilter selects the conntrack entries that one call of EndFlows deletes.
type staleFlowFilter struct {
	view          names.View
	services      map[netip.Addr]names.Service
	published     map[netip.AddrPort][]names.Backend
	ranges        []portRange
	localAddrs    []netip.Addr
	deadHosts     []netip.Addr
	hostsLeftOpen []netip.Addr
	rolePorts     []roleRestrictedPort
}

type roleRestrictedPort struct {
	service netip.Addr
	names.Port
}

// findRoleRestrictedPort looks up the service port for a destination address. It finds only ports that are reserved for copies with
// a certain role, such as a database's primary.
func (s *staleFlowFilter) findRoleRestrictedPort(dest netip.AddrPort, proto byte) (names.Port, bool) {
	for _, p := range s.rolePorts {
		published := dest == p.Publish || dest.Port() == p.Publish.Port() && p.Publish.Addr().IsUnspecified() && slices.Contains(s.localAddrs, dest.Addr())
		if (published || dest == netip.AddrPortFrom(p.service, uint16(p.Number))) && slices.Contains(protocolsOf(p.Port), proto) {
			return p.Port, true
		}
	}
	return names.Port{}, false
}

// match reports whether a flow is to be deleted. It records the hosts of the stale connections that stay open.
func (s *staleFlowFilter) match(f flows.Flow) bool {
	if !s.isStale(f.Dest, f.Server, f.Protocol) {
		return false
	}

	selected, _ := s.findRoleRestrictedPort(f.Dest, f.Protocol)
	switch host := s.hostOf(f.Server.Addr()); {
	case f.TCPState < nl.TCP_CONNTRACK_ESTABLISHED: // a pending connection, or another protocol
		return true
	case f.TCPState >= nl.TCP_CONNTRACK_TIME_WAIT:
		return false
	case slices.Contains(s.deadHosts, host), !selected.KeepsConnectionTo(f.Server):
		return true
	case !slices.Contains(s.hostsLeftOpen, host):
		s.hostsLeftOpen = append(s.hostsLeftOpen, host)
	}
	return false
}

// isStale reports whether a flow to a service address or published port leads to something other than a current backend.
func (s *staleFlowFilter) isStale(dest, backend netip.AddrPort, proto byte) bool {
	has := func(backends []names.Backend, at netip.AddrPort) bool {
		return slices.ContainsFunc(backends, func(b names.Backend) bool { return b.Addr == at })
	}

	if s.view.Range.Contains(dest.Addr()) {
		service := s.services[dest.Addr()]
		_, selected := s.findRoleRestrictedPort(dest, proto)
		undeclared := !selected && backend.Port() == dest.Port() && has(service.Others, netip.AddrPortFrom(backend.Addr(), 0))
		return !undeclared && !slices.ContainsFunc(service.Ports, func(p names.Port) bool { return p.Number == int(dest.Port()) && has(p.Backends, backend) })
	}

	if s.view.Network == nil {
		return false
	}
	backends, published := s.published[dest]
	if !published {
		backends, published = s.published[netip.AddrPortFrom(netip.IPv4Unspecified(), dest.Port())]
	}
	for _, r := range s.ranges {
		if at, ok := r.backendFor(dest, proto); ok {
			backends, published = []names.Backend{{Addr: at}}, true
		}
	}

	// This flow was never translated. If it began before the port was published, it cannot reach a copy until its conntrack
	// entry is deleted.
	if dest == backend {
		return published && proto != unix.IPPROTO_TCP && slices.Contains(s.localAddrs, dest.Addr())
	}
	return s.view.Network.Range.Contains(backend.Addr()) && !has(backends, backend)
}

// hostOf returns the address of the host of a copy.
func (s *staleFlowFilter) hostOf(backend netip.Addr) netip.Addr {
	if s.view.Network != nil && s.view.Network.Range.Contains(backend) {
		for _, peer := range s.view.Network.Hosts {
			if peer.Block.Contains(backend) {
				return peer.Addr
			}
		}
	}
	return backend
}

func addressFamily(addr netip.Addr) uint8 {
	if addr.Is4() {
		return unix.AF_INET
	}
	return unix.AF_INET6
}
