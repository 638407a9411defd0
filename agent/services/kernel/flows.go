package kernel

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/agent/names"
)

// EndFlows deletes the conntrack entries that lead from a service address to anything but its
// backends, so that the next packet is balanced anew. That moves UDP flows and unanswered TCP
// connects. An established TCP connection is ended only if its copy's address is in dead.
// EndFlows returns the addresses of the copies whose established connections it has left.
func EndFlows(view names.View, dead []netip.Addr) (left []netip.Addr, err error) {
	s := &sweep{prefix: view.Range, services: make(map[netip.Addr]names.Service, len(view.Services)), dead: dead}
	for _, service := range view.Services {
		s.services[service.Addr] = service
	}
	_, err = netlink.ConntrackDeleteFilters(netlink.ConntrackTable, netlink.InetFamily(addressFamily(view.Range.Addr())), s)
	if err := uninterrupted(err); err != nil {
		return s.left, fmt.Errorf("delete conntrack entries of service addresses: %w", err)
	}
	return s.left, nil
}

// sweep selects the entries for one call of EndFlows.
type sweep struct {
	prefix   netip.Prefix
	services map[netip.Addr]names.Service
	dead     []netip.Addr
	left     []netip.Addr
}

// MatchConntrackFlow implements netlink.CustomConntrackFilter.
func (s *sweep) MatchConntrackFlow(f *netlink.ConntrackFlow) bool {
	service := netip.AddrPortFrom(addrOf(f.Forward.DstIP), f.Forward.DstPort)
	backend := netip.AddrPortFrom(addrOf(f.Reverse.SrcIP), f.Reverse.SrcPort)
	if !s.prefix.Contains(service.Addr()) || s.current(service, backend) {
		return false
	}
	tcp, ok := f.ProtoInfo.(*netlink.ProtoInfoTCP)
	switch {
	case !ok || tcp.State < nl.TCP_CONNTRACK_ESTABLISHED:
		return true
	case tcp.State >= nl.TCP_CONNTRACK_TIME_WAIT:
		return false
	case slices.Contains(s.dead, backend.Addr()):
		// A client that only reads would wait for ever. Clients in containers cannot be
		// reached this way; they get a reset when they next write.
		_ = destroySocket(netip.AddrPortFrom(addrOf(f.Forward.SrcIP), f.Forward.SrcPort), service)
		return true
	case !slices.Contains(s.left, backend.Addr()):
		s.left = append(s.left, backend.Addr())
	}
	return false
}

// current reports whether the table may send a new connection for service to backend.
func (s *sweep) current(service, backend netip.AddrPort) bool {
	return slices.ContainsFunc(s.services[service.Addr()].Ports, func(p names.Port) bool {
		return p.Number == int(service.Port()) && slices.ContainsFunc(p.Backends, func(b names.Backend) bool { return b.Addr == backend })
	})
}

func addressFamily(addr netip.Addr) uint8 {
	if addr.Is4() {
		return unix.AF_INET
	}
	return unix.AF_INET6
}
