package agent

import (
	"errors"
	"fmt"
	"net"
	"os"
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/services/resolver"
)

// advertised picks the address that others reach this host by: the bound one if it
// is specific, else the likeliest.
func advertised(bind string) (string, error) {
	if ip := net.ParseIP(bind); ip != nil && !ip.IsUnspecified() {
		return bind, nil
	}
	found, err := interfaces()
	if err != nil {
		return "", fmt.Errorf("list addresses: %w; set advertise", err)
	}
	ip, _ := likeliest(found)
	if ip == nil {
		return "", errors.New("find an address to advertise: this host has none but loopback; set advertise")
	}
	return ip.String(), nil
}

// iface is a network interface that is up.
type iface struct {
	name    string
	addrs   []net.IP
	outward bool // the default route leads through it
	bridge  bool // a bridge to local containers or virtual machines, unless outward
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
	outward := outwardIP()
	var out []iface
	for _, dev := range all {
		if dev.Flags&net.FlagUp == 0 || dev.Name == resolver.LinkName {
			continue
		}
		addrs, err := dev.Addrs()
		if err != nil {
			return nil, err
		}
		i := iface{name: dev.Name}
		for _, a := range addrs {
			if ipnet, ok := a.(*net.IPNet); ok {
				i.addrs = append(i.addrs, ipnet.IP)
			}
		}
		_, err = os.Stat("/sys/class/net/" + dev.Name + "/bridge")
		i.bridge, i.outward = err == nil, slices.ContainsFunc(i.addrs, outward.Equal)
		out = append(out, i)
	}
	return out, nil
}

// outwardIP returns the source address of the default route, nil if there is none. It sends
// nothing: connecting a UDP socket only looks up the route.
func outwardIP() net.IP {
	conn, err := net.DialUDP("udp4", nil, &net.UDPAddr{IP: net.IPv4(192, 0, 2, 1), Port: 9}) // TEST-NET-1
	if err != nil {
		return nil
	}
	defer conn.Close()
	return conn.LocalAddr().(*net.UDPAddr).IP
}
