package agent

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/services/link"
	"github.com/ganglion-mesh/ganglion/agent/services/resolver"
	"github.com/ganglion-mesh/ganglion/workload/netns"
)

// advertised picks the address that others reach this host by: the bound one if it
// is specific, else the likeliest, in the network of the mesh if possible.
func advertised(bind string, network netip.Prefix) (string, error) {
	if ip := net.ParseIP(bind); ip != nil && !ip.IsUnspecified() {
		return bind, nil
	}
	found, err := interfaces()
	if err != nil {
		return "", fmt.Errorf("list addresses: %w; set advertise", err)
	}
	ip, _ := likeliest(within(found, network))
	if ip == nil {
		return "", errors.New("find an address to advertise: this host has none but loopback; set advertise")
	}
	return ip.String(), nil
}

// iface is a network interface that is up.
type iface struct {
	name    string
	addrs   []net.IP
	nets    []netip.Prefix // the addresses with their prefix lengths
	outward bool           // the default route leads through it
	bridge  bool           // a bridge to local containers or virtual machines, unless outward
}

// The ranks of addresses by which others may reach this host. One that is not above
// rankBridge is used only while there is no other.
const (
	rankNone   = iota // unreachable, or not an address of this host
	rankBridge        // a bridge's, which every host may have
	rankPublic
	rankPublicOutward
	rankPrivate
	rankPrivateOutward
)

func (i iface) rank(ip net.IP) int {
	private := ip.IsPrivate() && ip.To4() != nil
	switch {
	case ip.IsLoopback() || ip.IsLinkLocalUnicast():
		return rankNone
	case private && i.outward:
		return rankPrivateOutward
	case private && !i.bridge:
		return rankPrivate
	case i.outward:
		return rankPublicOutward
	case !i.bridge:
		return rankPublic
	}
	return rankBridge
}

// likeliest is the address by which other hosts should reach this one, nil if there
// is none: private ones come first, and a bridge's last.
func likeliest(found []iface) (best net.IP, most int) {
	for _, i := range found {
		for _, ip := range i.addrs {
			if rank := i.rank(ip); rank > most {
				best, most = ip, rank
			}
		}
	}
	return best, most
}

func interfaces() ([]iface, error) {
	all, err := net.Interfaces()
	if err != nil {
		return nil, err
	}
	gateways, err := link.Gateways()
	if err != nil {
		return nil, err
	}
	outward := sourceTo(netip.AddrFrom4([4]byte{192, 0, 2, 1})) // TEST-NET-1
	var out []iface
	for _, dev := range all {
		if dev.Flags&net.FlagUp == 0 || dev.Name == resolver.LinkName || strings.HasPrefix(dev.Name, netns.LinkPrefix) { // links of the agent itself
			continue
		}
		addrs, err := dev.Addrs()
		if err != nil {
			return nil, err
		}
		i := iface{name: dev.Name}
		for _, a := range addrs {
			if ipnet, ok := a.(*net.IPNet); ok && !slices.Contains(gateways, addrOf(ipnet.IP)) {
				bits, _ := ipnet.Mask.Size()
				i.addrs, i.nets = append(i.addrs, ipnet.IP), append(i.nets, netip.PrefixFrom(addrOf(ipnet.IP), bits))
			}
		}
		_, err = os.Stat("/sys/class/net/" + dev.Name + "/bridge")
		i.bridge, i.outward = err == nil, slices.ContainsFunc(i.addrs, outward.Equal)
		out = append(out, i)
	}
	return out, nil
}

// sourceTo returns the source address of the route to an address, nil if there is none. It sends
// nothing: connecting a UDP socket only looks up the route.
func sourceTo(to netip.Addr) net.IP {
	conn, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(netip.AddrPortFrom(to, 9)))
	if err != nil {
		return nil
	}
	defer conn.Close()
	return conn.LocalAddr().(*net.UDPAddr).IP
}

func addrOf(ip net.IP) netip.Addr {
	addr, _ := netip.AddrFromSlice(ip)
	return addr.Unmap()
}

// within keeps only the addresses in a network, unless the host has none there.
func within(found []iface, network netip.Prefix) []iface {
	var out []iface
	for _, i := range found {
		i.addrs = slices.DeleteFunc(slices.Clone(i.addrs), func(ip net.IP) bool { return !network.Contains(addrOf(ip)) })
		if len(i.addrs) > 0 {
			out = append(out, i)
		}
	}
	if out == nil {
		return found
	}
	return out
}

// networkOf returns the network of one of this host's addresses, and its interface.
func networkOf(found []iface, addr netip.Addr) (netip.Prefix, iface) {
	for _, i := range found {
		for _, n := range i.nets {
			if n.Addr() == addr {
				return n.Masked(), i
			}
		}
	}
	return netip.Prefix{}, iface{}
}

// addrsFrom lists the addresses that have at least a rank.
func addrsFrom(found []iface, rank int) (out []netip.Addr) {
	for _, i := range found {
		for _, ip := range i.addrs {
			if i.rank(ip) >= rank {
				out = append(out, addrOf(ip))
			}
		}
	}
	return out
}
