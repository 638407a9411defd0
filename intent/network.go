package intent

import (
	"encoding/json"
	"net/netip"
	"regexp"
	"strconv"
	"strings"
)

// The values of Run.Network.
const (
	NetworkHost = "host" // the copy uses the network of its host
	NetworkOwn  = "own"  // the copy has a network namespace and an address of its own
	NetworkNone = "none" // the copy has a network namespace with loopback alone
)

// Network is an app's membership of a network. Its key in App.Networks is the name of the network
// within the set. Apps with NetworkOwn reach each other, also by name, if they have a network in common.
type Network struct {
	Aliases []string `json:"aliases,omitempty"` // more names of the app in this network
	// Internal keeps a copy from connecting outside of its networks, if all of them are internal.
	Internal bool `json:"internal,omitempty"`
	// External makes the name one of the mesh, so that apps of other sets can join the network.
	External bool `json:"external,omitempty"`
}

// DefaultNetwork is the network of an app that names none.
const DefaultNetwork = "default"

// HostGateway stands in Run.ExtraHosts for the address at which a copy reaches its host.
const HostGateway = "host-gateway"

// OwnNetwork reports whether each copy has an address of its own.
func (r Run) OwnNetwork() bool { return r.Network == NetworkOwn }

// HostNetwork reports whether the copies use the network of their hosts.
func (r Run) HostNetwork() bool { return r.Network == "" || r.Network == NetworkHost }

// Published returns the address of the hosts at which the port is published. Its IP address is
// 0.0.0.0 for all addresses of a host. It is not valid if the port is not published.
func (p Port) Published() netip.AddrPort {
	text := string(p.Publish)
	if text == "" {
		return netip.AddrPort{}
	}
	if !strings.Contains(text, ":") {
		text = "0.0.0.0:" + text
	}
	at, _ := netip.ParseAddrPort(text)
	return at
}

// HostPort is a port of the hosts: "8080" on all their IPv4 addresses, or "127.0.0.1:8080" on one.
type HostPort string

// UnmarshalJSON implements json.Unmarshaler. It reads a string or a number.
func (h *HostPort) UnmarshalJSON(data []byte) error {
	if _, err := strconv.Atoi(string(data)); err == nil {
		*h = HostPort(data)
		return nil
	}
	return json.Unmarshal(data, (*string)(h))
}

// HostPortOf returns the shortest form of a result of Port.Published.
func HostPortOf(at netip.AddrPort) HostPort {
	switch {
	case !at.IsValid():
		return ""
	case at.Addr() == netip.IPv4Unspecified():
		return HostPort(strconv.Itoa(int(at.Port())))
	}
	return HostPort(at.String())
}

// PublishedWith reports whether both ports are published, and a packet could be meant for either.
func (p Port) PublishedWith(o Port) bool {
	a, b := p.Published(), o.Published()
	return a.IsValid() && b.IsValid() && a.Port() == b.Port() && p.SharesProtocol(o) &&
		(a.Addr() == b.Addr() || a.Addr().IsUnspecified() || b.Addr().IsUnspecified())
}

// The forms of Docker's --publish that Port.Publish does not take.
var (
	dockerPair  = regexp.MustCompile(`^((?:[0-9.]{7,15}:)?[0-9]{1,5}):([0-9]{1,5})(/\w+)?$`)
	dockerRange = regexp.MustCompile(`(^|:)[0-9]+-[0-9]+`)
)

// checkNetwork validates the ports of an app against its network.
func (a App) checkNetwork(f field) {
	if len(a.Ports) > MaxPorts {
		return // checkPorts refuses them
	}
	names := sortedKeys(a.Ports)
	for i, name := range names {
		p, at := a.Ports[name], f.key(name).at("publish")
		switch {
		case a.Run.Network == NetworkNone:
			f.key(name).fail("nothing reaches a copy with network = %q; remove the port, or write network = %q", NetworkNone, NetworkOwn)
		case p.Publish == "":
		case a.Run.Image == "":
			at.fail("publish is for an image with network = %q; this program listens on the host's network, so write static", NetworkOwn)
		case a.Run.HostNetwork():
			at.fail("a copy on the host's network listens on the host's ports itself; add network = %q to run, or remove publish", NetworkOwn)
		default:
			checkPublish(at, p)
			for _, other := range names[:i] {
				if p.PublishedWith(a.Ports[other]) {
					at.fail("port %s is published at %s already", quote(other), a.Ports[other].Publish)
				}
			}
		}
	}
}

func checkPublish(f field, p Port) {
	text, at := string(p.Publish), p.Published()
	switch pair := dockerPair.FindStringSubmatch(text); {
	case pair != nil:
		f.fail("%s names two ports; write publish = %q for the hosts, and static = %s for the copy", quote(text), pair[1], pair[2])
	case strings.ContainsAny(text, "[]") || strings.Contains(text, "::"):
		f.fail("%s has an IPv6 address, and ports are published over IPv4 only; write \"8080\" or \"127.0.0.1:8080\", or use network = %q", quote(text), NetworkHost)
	case dockerRange.MatchString(text):
		f.fail("%s is a range; declare a port for each number, or use network = %q", quote(text), NetworkHost)
	case strings.Contains(text, "/"):
		f.fail("%s names a protocol; write the number alone, and protocol = %q beside it", quote(text), ProtocolUDP)
	case !at.IsValid() || at.Port() == 0:
		f.fail("%s is not a port from 1 to 65535, as in \"8080\", or an IPv4 address with a port, as in \"127.0.0.1:8080\"", quote(text))
	case at.Addr().IsMulticast() || at.Addr() == netip.AddrFrom4([4]byte{255, 255, 255, 255}):
		f.fail("%s is no address of a host; multicast and broadcast need network = %q", at.Addr(), NetworkHost)
	}
}
