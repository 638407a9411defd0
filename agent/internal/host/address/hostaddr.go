// Package address lists and ranks this host's IP addresses, and chooses the one to advertise to other hosts.
package address

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/network/link"
	"github.com/ganglion-mesh/ganglion/internal/network/resolver"
	"github.com/ganglion-mesh/ganglion/internal/workload/netns"
)

// Choose picks the IP address that this host advertises to other hosts. It uses the bind address unless that is a wildcard.
// Otherwise it takes the host's most suitable address, looking first in the preferred network.
func Choose(bind string, preferred netip.Prefix) (string, error) {
	if ip := net.ParseIP(bind); ip != nil && !ip.IsUnspecified() {
		return bind, nil
	}
	found, err := Interfaces()
	if err != nil {
		return "", fmt.Errorf("list addresses: %w; set advertise", err)
	}
	ip, _ := Best(RestrictToNetwork(found, preferred))
	if ip == nil {
		return "", errors.New("find an address to advertise: this host has none but loopback; set advertise")
	}
	return ip.String(), nil
}

// Interface is a network interface that is up.
type Interface struct {
	Name            string
	Addrs           []net.IP
	Nets            []netip.Prefix // the addresses with their prefix lengths
	HasDefaultRoute bool           // the default route uses this interface
	Bridge          bool           // a bridge to local containers or virtual machines, unless it has the default route
}

// The ranks of this host's addresses as the address to advertise; higher is better. An address of RankBridge is used
// only while there is no better one.
const (
	RankNone   = iota // unreachable, or not an address of this host
	RankBridge        // on a local bridge such as docker0; other hosts may have the same address
	RankPublic
	RankPublicOutward
	RankPrivate
	RankPrivateOutward
)

// Rank scores how suitable one of this interface's addresses is for advertising to other hosts. The result is one of the
// Rank constants; higher is better.
func (i Interface) Rank(ip net.IP) int {
	private := ip.IsPrivate() && ip.To4() != nil
	switch {
	case ip.IsLoopback() || ip.IsLinkLocalUnicast():
		return RankNone
	case private && i.HasDefaultRoute:
		return RankPrivateOutward
	case private && !i.Bridge:
		return RankPrivate
	case i.HasDefaultRoute:
		return RankPublicOutward
	case !i.Bridge:
		return RankPublic
	}
	return RankBridge
}

// Best returns the highest-ranked address and its rank, or nil if no address is usable. Private addresses come
// first, and those of bridges last.
func Best(ifaces []Interface) (best net.IP, bestRank int) {
	for _, i := range ifaces {
		for _, ip := range i.Addrs {
			if rank := i.Rank(ip); rank > bestRank {
				best, bestRank = ip, rank
			}
		}
	}
	return best, bestRank
}

// Interfaces lists the interfaces that are up, without the agent's own links and gateway addresses.
func Interfaces() ([]Interface, error) {
	all, err := net.Interfaces()
	if err != nil {
		return nil, err
	}
	gateways, err := link.Gateways()
	if err != nil {
		return nil, err
	}

	outward := RouteSource(netip.AddrFrom4([4]byte{192, 0, 2, 1})) // a reserved address (TEST-NET-1), to look up the default route
	var out []Interface
	for _, dev := range all {
		if dev.Flags&net.FlagUp == 0 || dev.Name == resolver.LinkName || strings.HasPrefix(dev.Name, netns.LinkPrefix) { // links of the agent itself
			continue
		}
		addrs, err := dev.Addrs()
		if err != nil {
			return nil, err
		}
		i := Interface{Name: dev.Name}
		for _, a := range addrs {
			if ipnet, ok := a.(*net.IPNet); ok && !slices.Contains(gateways, FromIP(ipnet.IP)) {
				bits, _ := ipnet.Mask.Size()
				i.Addrs, i.Nets = append(i.Addrs, ipnet.IP), append(i.Nets, netip.PrefixFrom(FromIP(ipnet.IP), bits))
			}
		}
		_, err = os.Stat("/sys/class/net/" + dev.Name + "/bridge")
		i.Bridge, i.HasDefaultRoute = err == nil, slices.ContainsFunc(i.Addrs, outward.Equal)
		out = append(out, i)
	}
	return out, nil
}

// RouteSource returns the source address of the route to an address, nil if there is none. It sends
// nothing: connecting a UDP socket only looks up the route.
func RouteSource(to netip.Addr) net.IP {
	conn, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(netip.AddrPortFrom(to, 9)))
	if err != nil {
		return nil
	}
	defer conn.Close()
	return conn.LocalAddr().(*net.UDPAddr).IP
}

// FromIP converts ip to an unmapped netip.Addr. It returns zero if ip is invalid.
func FromIP(ip net.IP) netip.Addr {
	addr, _ := netip.AddrFromSlice(ip)
	return addr.Unmap()
}

// RestrictToNetwork filters the interfaces down to their addresses in the given network. If no address matches, it returns
// the list unfiltered.
func RestrictToNetwork(ifaces []Interface, network netip.Prefix) []Interface {
	var out []Interface
	for _, i := range ifaces {
		i.Addrs = slices.DeleteFunc(slices.Clone(i.Addrs), func(ip net.IP) bool { return !network.Contains(FromIP(ip)) })
		if len(i.Addrs) > 0 {
			out = append(out, i)
		}
	}
	if out == nil {
		return ifaces
	}
	return out
}

// NetworkOf returns the network of one of this host's addresses, and its interface.
func NetworkOf(ifaces []Interface, addr netip.Addr) (netip.Prefix, Interface) {
	for _, i := range ifaces {
		for _, n := range i.Nets {
			if n.Addr() == addr {
				return n.Masked(), i
			}
		}
	}
	return netip.Prefix{}, Interface{}
}

// AddrsRankedAtLeast lists the addresses that Interface.Rank scores at minRank or higher.
func AddrsRankedAtLeast(ifaces []Interface, minRank int) (out []netip.Addr) {
	for _, i := range ifaces {
		for _, ip := range i.Addrs {
			if i.Rank(ip) >= minRank {
				out = append(out, FromIP(ip))
			}
		}
	}
	return out
}

// MeshNetwork detects that this host reaches the mesh through a secondary network, and returns that network so that the host
// can advertise an address in it. The caller passes the source IPs of the routes to the mesh's members. Bridges and the
// interface with the default route do not count as secondary. The result is zero if there is no such network, or if the
// host's best address already leads to a member.
func MeshNetwork(ifaces []Interface, sourceIPs []net.IP) netip.Prefix {
	if best, _ := Best(ifaces); slices.ContainsFunc(sourceIPs, best.Equal) {
		return netip.Prefix{}
	}
	for _, ip := range sourceIPs {
		if network, i := NetworkOf(ifaces, FromIP(ip)); network.IsValid() && !i.HasDefaultRoute && i.Rank(ip) > RankBridge {
			return network
		}
	}
	return netip.Prefix{}
}

// WithPort adds the port to an address that names none.
func WithPort(addr string, port int) string {
	if _, _, err := net.SplitHostPort(addr); err == nil {
		return addr
	}
	return net.JoinHostPort(strings.Trim(addr, "[]"), strconv.Itoa(port))
}
