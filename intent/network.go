package intent

import (
	"encoding/json"
	"fmt"
	"math"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// Network joins an app to a named network, as in Docker Compose. Apps with NetworkOwn that share a network can connect to
// each other and resolve each other's names. The key in App.Networks is the network's name. By default, the name is private
// to the apps that are applied together.
type Network struct {
	Aliases []string `json:"aliases,omitempty"` // more names of the app in this network
	// Internal marks the network as internal. A copy whose networks are all internal cannot connect to anything outside of
	// them.
	Internal bool `json:"internal,omitempty"`
	// External makes the network's name mesh-wide, so that apps that are applied separately can join it too.
	External bool `json:"external,omitempty"`
}

// OwnNetwork reports whether each copy has an address of its own.
func (r Run) OwnNetwork() bool { return r.Network == NetworkOwn }

// HostNetwork reports whether the copies use the network of their hosts.
func (r Run) HostNetwork() bool { return r.Network == "" || r.Network == NetworkHost }

// WithImplicitHostNetwork returns r with NetworkHost written as "". Versions and the assignments of hosts have that form,
// so that writing the value out restarts no copy.
func (r Run) WithImplicitHostNetwork() Run {
	if r.Image != "" && r.HostNetwork() {
		r.Network = NetworkHost
		r = r.normalized()
		r.Network = ""
	}
	return r
}

// OmitsNetwork reports whether r has an image and names no network. In a stored app that means the host's network.
func (r Run) OmitsNetwork() bool { return r.Network == "" && (r.Image != "" || r.Build != nil) }

// WithExplicitHostNetwork returns stored declarations with NetworkHost written out, so that they mean the same to another mesh.
func (in Intents) WithExplicitHostNetwork() Intents {
	in.Apps = slices.Clone(in.Apps)
	for i := range in.Apps {
		if in.Apps[i].Run.OmitsNetwork() {
			in.Apps[i].Run.Network = NetworkHost
		}
	}
	return in
}

// asNew returns the app as a mesh that does not know it would store it.
func (a App) asNew() App {
	if a.Run.OmitsNetwork() {
		a.Run.Network = NetworkOwn
	}
	return a
}

// WithNetworks fills in each omitted network. An app keeps the network of its stored image, and otherwise gets NetworkOwn.
// stored returns the zero App for an unknown name. The error lists the settings that do not fit a kept network.
func (in Intents) WithNetworks(stored func(name string) App) (Intents, error) {
	in.Apps = slices.Clone(in.Apps)
	var implicit []int
	for i, a := range in.Apps {
		if !a.Run.OmitsNetwork() {
			continue
		}
		switch kept := stored(a.Name).Run; {
		case kept.Image == "":
			a.Run.Network = NetworkOwn
		case kept.Network == "":
			a.Run.Network, implicit = NetworkHost, append(implicit, i)
		default:
			a.Run.Network = kept.Network
		}
		in.Apps[i].Run = a.Run.normalized()
	}
	if implicit == nil {
		return in, nil
	}

	// Validate reads an omitted network as NetworkOwn, so it must see these apps before their value is cleared again.
	err := in.Validate()
	for _, i := range implicit {
		in.Apps[i].Run.Network = ""
	}
	return in, err
}

// Published returns the host address and port at which p is published. The IP address 0.0.0.0 means all addresses of a
// host. The result is not valid if the port is not published.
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

// Numbers returns how many consecutive port numbers p covers: Count for a range, and otherwise 1.
func (p Port) Numbers() int { return max(p.Count, 1) }

// PublishedText formats Publish for display. A range includes its last port number, as in "10000-10100".
func (p Port) PublishedText() string {
	if at := p.Published(); at.IsValid() && p.Count > 1 {
		return fmt.Sprintf("%s-%d", p.Publish, int(at.Port())+p.Count-1)
	}
	return string(p.Publish)
}

// EffectivePorts returns the app's ports as the hosts set them up: if all its networks are internal, no port is published.
func (a App) EffectivePorts() map[string]Port {
	if !Internal(a.Networks) {
		return a.Ports
	}
	return mapPorts(a.Ports, func(_ string, p *Port) { p.unpublish() })
}

// HostPort is the host side of a published port: "8080" on all IPv4 addresses of a host, or "127.0.0.1:8080" on one.
type HostPort string

// UnmarshalJSON implements json.Unmarshaler. It reads a string or a number.
func (h *HostPort) UnmarshalJSON(data []byte) error {
	if _, err := strconv.Atoi(string(data)); err == nil {
		*h = HostPort(data)
		return nil
	}
	return json.Unmarshal(data, (*string)(h))
}

// HostPortOf formats an address and port as a HostPort, leaving out the address 0.0.0.0. It is the inverse of
// Port.Published.
func HostPortOf(at netip.AddrPort) HostPort {
	switch {
	case !at.IsValid():
		return ""
	case at.Addr() == netip.IPv4Unspecified():
		return HostPort(strconv.Itoa(int(at.Port())))
	}
	return HostPort(at.String())
}

// PublishedWith reports whether p and o are published at overlapping addresses, numbers and protocols, and so conflict.
func (p Port) PublishedWith(o Port) bool {
	a, b := p.Published(), o.Published()
	overlap := int(a.Port()) < int(b.Port())+o.Numbers() && int(b.Port()) < int(a.Port())+p.Numbers()
	return a.IsValid() && b.IsValid() && overlap && p.SharesProtocol(o) &&
		(a.Addr() == b.Addr() || a.Addr().IsUnspecified() || b.Addr().IsUnspecified())
}

// The forms of Docker's --publish that Port.Publish does not take.
var (
	dockerPair  = lazyregexp.New(`^((?:[0-9.]{7,15}:)?[0-9]{1,5}):([0-9]{1,5})(/\w+)?$`)
	dockerRange = lazyregexp.New(`(^|:)[0-9]+-[0-9]+`)
)

// checkPortsAgainstNetwork validates the ports of an app against its network.
func (a App) checkPortsAgainstNetwork(f field) {
	if len(a.Ports) > a.Run.maxPorts() {
		return // checkPorts reports that there are too many ports
	}

	names, inRanges := sortedKeys(a.Ports), 0
	for i, name := range names {
		p, at := a.Ports[name], f.key(name).at("publish")
		switch {
		case a.Run.Network == NetworkNone:
			f.key(name).fail("nothing reaches a copy with network = %q; remove the port, or write network = %q", NetworkNone, NetworkOwn)
		case a.Run.NetworkApp() != "":
			f.key(name).requireOwnNetwork(a.Run, "the port")
		case p.Publish == "" && p.Count != 0:
			f.key(name).at("count").fail("count is for a published range; add publish, or remove count")
		case p.Publish == "" && p.Local:
			f.key(name).at("local").fail("local is for a published port; add publish, or remove local")
		case p.Publish == "":
		case p.Clients != "":
			f.key(name).at("clients").fail("a published port admits every client; remove clients, and publish at a private address, as in \"10.0.0.1:8080\"")
		case a.Run.Image == "":
			at.fail("publish is for an image with network = %q; this program listens on the host's network, so write static", NetworkOwn)
		case a.Run.HostNetwork():
			at.fail("a copy on the host's network listens on the host's ports itself; add network = %q to run, or remove publish", NetworkOwn)
		default:
			checkPublish(at, p)
			checkPortRange(f.key(name).at("count"), p, maxPortCount-inRanges)
			inRanges += min(max(p.Count, 0), maxPortCount)
			for _, other := range names[:i] {
				if p.PublishedWith(a.Ports[other]) {
					at.fail("port %s is published at %s already", syntax.Quote(other), a.Ports[other].PublishedText())
				}
			}
		}
	}
}

// checkPortRange validates the count of a published range. remaining is how many more port numbers the app may use in ranges.
func checkPortRange(f field, p Port, remaining int) {
	switch first := max(p.Static, int(p.Published().Port())); {
	case p.Count == 0:
	case p.Count < 0:
		f.fail("%d is not a number of ports", p.Count)
	case p.Count > remaining:
		f.fail("the ranges of an app may have %d ports in all; publish fewer, or use network = %q", maxPortCount, NetworkHost)
	case p.Static == 0:
		f.fail("a range needs static, the first number that the copy listens on")
	case first+p.Count-1 > math.MaxUint16:
		f.fail("%d ports from %d on would end above 65535", p.Count, first)
	}
}

func checkPublish(f field, p Port) {
	text, at := string(p.Publish), p.Published()
	switch pair := dockerPair().FindStringSubmatch(text); {
	case pair != nil:
		f.fail("%s names two ports; write publish = %q for the hosts, and static = %s for the copy", syntax.Quote(text), pair[1], pair[2])
	case strings.ContainsAny(text, "[]") || strings.Contains(text, "::"):
		f.fail("%s has an IPv6 address, and ports are published over IPv4 only; write \"8080\" or \"127.0.0.1:8080\", or use network = %q", syntax.Quote(text), NetworkHost)
	case dockerRange().MatchString(text):
		f.fail("%s is a range; write its first number, and the number of ports beside it, as in count = 100", syntax.Quote(text))
	case strings.Contains(text, "/"):
		f.fail("%s names a protocol; write the number alone, and protocol = %q beside it", syntax.Quote(text), ProtocolUDP)
	case !at.IsValid() || at.Port() == 0:
		f.fail("%s is not a port from 1 to 65535, as in \"8080\", or an IPv4 address with a port, as in \"127.0.0.1:8080\"", syntax.Quote(text))
	case at.Addr().IsMulticast() || at.Addr() == netip.AddrFrom4([4]byte{255, 255, 255, 255}):
		f.fail("%s is no address of a host; multicast and broadcast need network = %q", at.Addr(), NetworkHost)
	}
}
