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
	"github.com/ganglion-mesh/ganglion/internal/load/compose/model"
)

// portMapping is an entry of ports or expose: one port, or a range of them.
type portMapping struct {
	pos                      model.Pos
	hostIP, published, label string
	protocol                 string // empty for TCP
	target, count            int
	local                    bool // the entry has "mode: host", so only hosts with a copy publish the port
}

// isContinuedBy reports whether next is the following port of the same range entry.
func (m portMapping) isContinuedBy(next portMapping) bool {
	first := portNumber(m.published)
	return m.pos == next.pos && m.hostIP == next.hostIP && m.protocol == next.protocol && next.target == m.target+m.count &&
		(m.published == "" && next.published == "" || first > 0 && portNumber(next.published) == first+m.count)
}

func protocolOf(text string) string {
	if text = strings.ToLower(text); text == intent.ProtocolTCP {
		return ""
	}
	return text
}

// readPorts converts a service's ports. The Compose loader splits a range such as 8000-8010 into single ports, so these are
// first merged back into a range.
func readPorts(s *service, list *model.Node) {
	var all []portMapping
	for _, n := range list.All() {
		m := portMapping{
			pos: n.Pos, hostIP: n.Get("host_ip").String(), published: n.Get("published").String(), label: n.Get("name").String(),
			protocol: protocolOf(n.Get("protocol").String()), target: portNumber(n.Get("target").String()), count: 1,
			local: n.Get("mode").String() == "host",
		}
		if last := len(all) - 1; last >= 0 && all[last].isContinuedBy(m) {
			all[last].count++
		} else {
			all = append(all, m)
		}
	}

	for _, m := range all {
		switch {
		case m.target == 0:
			s.reportDifference(m.pos, list.Key, "a port cannot be used: want a number from 1 to 65535")
		case s.app.Run.HostNetwork():
			declareHostPorts(s, m)
		case s.app.Run.Network == intent.NetworkNone:
			s.noteIgnored(list.Key)
		default:
			declarePublishedPort(s, m)
		}
	}
}

// readExpose converts a service's expose list. If the app has its own network, other services reach all its ports
// anyway, so a port that cannot be declared is merely ignored.
func readExpose(s *service, list *model.Node) {
	for _, n := range list.All() {
		numbers, protocol, _ := strings.Cut(n.Text, "/")
		first, last, _ := strings.Cut(numbers, "-")
		m := portMapping{pos: n.Pos, protocol: protocolOf(protocol), target: portNumber(first)}
		m.count = portNumber(cmp.Or(last, first)) - m.target + 1
		published := slices.ContainsFunc(s.source.Get("ports").All(), func(p *model.Node) bool { return p.Get("target").String() == first })
		switch {
		case m.target == 0 || m.count < 1:
			s.noteIgnored(list.Key)
		case s.app.Run.HostNetwork():
			declareHostPorts(s, m)
		case published || portNameOf(s, m.target) != "":
		case m.count > 1 || s.updateAppIfValid(func(a *intent.App) {
			put(&a.Ports, newPortName(s, m), intent.Port{Static: m.target, Protocol: m.protocol})
		}) != nil:
			s.noteIgnored(list.Key)
		}
	}
}

// declarePublishedPort declares a published port for an app with its own network.
func declarePublishedPort(s *service, m portMapping) {
	addr := netip.IPv4Unspecified()
	if m.hostIP != "" {
		var err error
		if addr, err = netip.ParseAddr(strings.Trim(m.hostIP, "[]")); err != nil {
			s.reportDifference(m.pos, "ports", "%s is not an IP address", quote(m.hostIP))
			return
		}
	}
	if addr.Is6() {
		s.reportDifference(m.pos, "ports.ipv6", "the address %s cannot be honoured: ports are published over IPv4 only", quote(m.hostIP))
		return
	}

	first, _, _ := strings.Cut(m.published, "-") // use the first port of a host range; Docker would take any free one
	name, number := newPortName(s, m), portNumber(first)
	port := intent.Port{Static: m.target, Protocol: m.protocol}
	if m.count > 1 {
		port.Count = m.count
	}
	if number == 0 {
		number = chooseHostPort(s, name, port)
	}
	port.Publish, port.Local = intent.HostPortOf(netip.AddrPortFrom(addr, uint16(number))), m.local

	// Entries that differ only in their protocol become one port.
	for other, existing := range s.app.Ports {
		if shared := existing.SharesProtocol(port); existing.Static == port.Static && existing.Publish == port.Publish && existing.Count == port.Count {
			port.Local = port.Local || existing.Local
			if name, port.Protocol = other, existing.Protocol; !shared {
				port.Protocol = intent.ProtocolBoth
			}
		}
	}

	if existing := s.deployed.Ports[name]; port.Local && existing.Publish != "" && !existing.Local {
		s.note(m.pos, "with mode: host, port %d now answers only on the hosts that run a copy", number)
	}
	s.updateAppOrReportKey(m.pos, "ports", func(a *intent.App) { put(&a.Ports, name, port) })
}

// The range from which chooseHostPort picks. It ends below Linux's ephemeral ports.
const (
	firstFreePort = 20000
	freePorts     = 10000
)

// chooseHostPort picks a host port for an entry that names none. A deployed port keeps its number.
func chooseHostPort(s *service, name string, port intent.Port) int {
	if deployed := s.deployed.Ports[name].Published(); deployed.IsValid() {
		return int(deployed.Port())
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

	// The search starts at a hash of the names, so that the choice is repeatable.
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
	return firstFreePort // no port is free; apply will report the conflict
}

// newPortName returns a name for a new port of the app.
func newPortName(s *service, m portMapping) string {
	return uniqueValidName(m.label, fmt.Sprintf("port-%d", m.target), func(name string) bool { _, ok := s.app.Ports[name]; return ok })
}

// portNumber parses a port from 1 to 65535, and returns 0 for any other text.
func portNumber(text string) int {
	if n, err := strconv.Atoi(text); err == nil && n > 0 && n <= math.MaxUint16 {
		return n
	}
	return 0
}

// portNameOf returns the name of the app's port with that number, or "".
func portNameOf(s *service, number int) string {
	for name, p := range s.app.Ports {
		if p.Static == number {
			return name
		}
	}
	return ""
}
