package compose

import (
	"cmp"
	"fmt"
	"hash/crc32"
	"math"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/intent/compose/model"
)

// mapping is an entry of ports or expose, or a range of them.
type mapping struct {
	at                       model.Pos
	hostIP, published, label string
	protocol                 string // empty for TCP
	target, count            int
	local                    bool // mode: host
}

// continuedBy reports whether next is the following port of the same entry.
func (m mapping) continuedBy(next mapping) bool {
	first := portNumber(m.published)
	return m.at == next.at && m.hostIP == next.hostIP && m.protocol == next.protocol && next.target == m.target+m.count &&
		(m.published == "" && next.published == "" || first > 0 && portNumber(next.published) == first+m.count)
}

func protocolOf(text string) string {
	if text = strings.ToLower(text); text == intent.ProtocolTCP {
		return ""
	}
	return text
}

// readPorts joins the ranges that the reader has expanded, and declares the ports.
func readPorts(s *service, list *model.Node) {
	var all []mapping
	for _, n := range list.All() {
		m := mapping{
			at: n.Pos, hostIP: n.Get("host_ip").String(), published: n.Get("published").String(), label: n.Get("name").String(),
			protocol: protocolOf(n.Get("protocol").String()), target: portNumber(n.Get("target").String()), count: 1,
			local: n.Get("mode").String() == "host",
		}
		if last := len(all) - 1; last >= 0 && all[last].continuedBy(m) {
			all[last].count++
		} else {
			all = append(all, m)
		}
	}
	for _, m := range all {
		switch {
		case m.target == 0:
			s.differ(m.at, list.Key, "a port cannot be used: want a number from 1 to 65535")
		case s.app.Run.HostNetwork():
			declareHostPorts(s, m)
		case s.app.Run.Network == intent.NetworkNone:
			s.ignore(list.Key)
		default:
			publish(s, m)
		}
	}
}

// readExpose declares the ports that a service names for other services. With a network of its own,
// they reach all its ports, so a port that cannot be declared is not missed.
func readExpose(s *service, list *model.Node) {
	for _, n := range list.All() {
		numbers, protocol, _ := strings.Cut(n.Text, "/")
		first, last, _ := strings.Cut(numbers, "-")
		m := mapping{at: n.Pos, protocol: protocolOf(protocol), target: portNumber(first)}
		m.count = portNumber(cmp.Or(last, first)) - m.target + 1
		published := slices.ContainsFunc(s.source.Get("ports").All(), func(p *model.Node) bool { return p.Get("target").String() == first })
		switch {
		case m.target == 0 || m.count < 1:
			s.ignore(list.Key)
		case s.app.Run.HostNetwork():
			declareHostPorts(s, m)
		case published || portNamed(s, m.target) != "":
		case m.count > 1 || s.change(func(a *intent.App) {
			put(&a.Ports, portName(s, m), intent.Port{Static: m.target, Protocol: m.protocol})
		}) != nil:
			s.ignore(list.Key)
		}
	}
}

// publish declares a port of a copy with its own network.
func publish(s *service, m mapping) {
	addr := netip.IPv4Unspecified()
	if m.hostIP != "" {
		var err error
		if addr, err = netip.ParseAddr(strings.Trim(m.hostIP, "[]")); err != nil {
			s.differ(m.at, "ports", "%s is not an IP address", quote(m.hostIP))
			return
		}
	}
	if addr.Is6() {
		s.differ(m.at, "ports.ipv6", "the address %s cannot be honoured: ports are published over IPv4 only", quote(m.hostIP))
		return
	}
	first, _, _ := strings.Cut(m.published, "-") // Docker takes a free port of the range
	name, number := portName(s, m), portNumber(first)
	port := intent.Port{Static: m.target, Protocol: m.protocol}
	if m.count > 1 {
		port.Count = m.count
	}
	if number == 0 {
		number = anyHostPort(s, name, port)
	}
	port.Publish = intent.HostPortOf(netip.AddrPortFrom(addr, uint16(number)))
	if port.Local = m.local && !s.project.BelowLineage; m.local && !port.Local {
		s.note(m.at, "mode: host is left out until all voters are upgraded: every host publishes port %d, and those without a copy hide the client's address", number)
	}
	for other, had := range s.app.Ports {
		if shared := had.SharesProtocol(port); had.Static == port.Static && had.Publish == port.Publish && had.Count == port.Count {
			port.Local = port.Local || had.Local
			if name, port.Protocol = other, had.Protocol; !shared {
				port.Protocol = intent.ProtocolBoth
			}
		}
	}
	if had := s.present.Ports[name]; port.Local && had.Publish != "" && !had.Local {
		s.note(m.at, "with mode: host, port %d now answers only on the hosts that run a copy", number)
	}
	s.try(m.at, "ports", func(a *intent.App) { put(&a.Ports, name, port) })
}

// The range of anyHostPort. It ends below the ports that Linux gives to clients.
const (
	firstFreePort = 20000
	freePorts     = 10000
)

// anyHostPort chooses the port of the hosts for an entry that names none. The choice lasts.
func anyHostPort(s *service, name string, port intent.Port) int {
	if had := s.present.Ports[name].Published(); had.IsValid() {
		return int(had.Port())
	}
	var others []intent.Port
	for _, d := range s.project.Apps {
		for _, p := range d.Spec.Ports {
			others = append(others, p)
		}
	}
	for _, o := range s.project.services {
		for _, p := range o.app.Ports {
			others = append(others, p)
		}
	}
	hash := int(crc32.ChecksumIEEE([]byte(s.app.Name+"/"+name)) % freePorts)
	for i := range freePorts {
		number := firstFreePort + (hash+i)%freePorts
		if !slices.ContainsFunc(others, func(p intent.Port) bool {
			at := int(p.Published().Port())
			return at < number+max(port.Count, 1) && number < at+max(p.Count, 1)
		}) {
			return number
		}
	}
	return firstFreePort // apply names the conflict
}

// portName returns a name for a new port of the app.
func portName(s *service, m mapping) string {
	return freeName(m.label, fmt.Sprintf("port-%d", m.target), func(name string) bool { _, ok := s.app.Ports[name]; return ok })
}

// portNumber returns 0 for anything but a port.
func portNumber(text string) int {
	if n, err := strconv.Atoi(text); err == nil && n > 0 && n <= math.MaxUint16 {
		return n
	}
	return 0
}

// portNamed returns the name of the app's port with that number, or "".
func portNamed(s *service, number int) string {
	for name, p := range s.app.Ports {
		if p.Static == number {
			return name
		}
	}
	return ""
}
