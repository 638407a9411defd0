package compose

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
)

// mapping is an entry of ports or expose.
type mapping struct{ hostIP, published, target, protocol, name string }

var shortPort = pattern(`^(?:(?:(.*):)?([0-9-]*):)?([0-9-]+)(?:/(\w+))?$`)

func readPorts(s *service, list *node) {
	for _, n := range list.list() {
		var m mapping
		if n.scalar {
			text, ok := s.text(n, "a port")
			parts := shortPort().FindStringSubmatch(text)
			if ok && parts == nil {
				s.note(n.line, `port %s is left out: want a form such as "80", "8080:80" or "53:53/udp"`, quote(text))
			}
			if !ok || parts == nil {
				continue
			}
			m = mapping{hostIP: parts[1], published: parts[2], target: parts[3], protocol: parts[4]}
		} else {
			s.read(n, "ports.", readers{
				"host_ip": into(&m.hostIP), "published": into(&m.published), "target": into(&m.target),
				"protocol": into(&m.protocol), "name": into(&m.name), "mode": nil, "app_protocol": nil,
			})
		}
		declarePorts(s, n.line, m)
	}
}

// into returns a reader that stores a scalar.
func into(text *string) func(*service, *node) {
	return func(s *service, n *node) { *text, _ = s.text(n, n.key) }
}

// declarePorts declares the ports of the container, because the program listens on those.
func declarePorts(s *service, line int, m mapping) {
	from, to, isRange := strings.Cut(m.target, "-")
	first, last := portNumber(from), portNumber(to)
	if !isRange {
		last = first
	}
	if first == 0 || last < first || last-first >= intent.MaxPorts {
		s.note(line, "port %s is left out: want a number from 1 to 65535, or a range of at most %d", quote(m.target), intent.MaxPorts)
		return
	}
	for number := first; number <= last; number++ {
		if addPort(s, line, intent.Port{Static: number, Protocol: strings.ToLower(m.protocol)}, m.name) == "" {
			return
		}
	}
	switch {
	case m.published == "" || m.published == m.target:
	case portNumber(m.published) == 0:
		s.note(line, "the host ports %s are left out: no port is translated, so clients use %s", quote(m.published), m.target)
	default:
		s.note(line, "host port %s is left out: no port is translated, so clients use %d. To keep it, make the program listen there", m.published, first)
	}
	if !slices.Contains([]string{"", "0.0.0.0", "::", "[::]"}, m.hostIP) {
		s.note(line, "the host address %s is left out: make the program listen only there, or the port is open on all addresses", quote(m.hostIP))
	}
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

// addPort declares a port, or adds a protocol to it. It returns the name, or "" if the port is
// left out.
func addPort(s *service, line int, port intent.Port, label string) string {
	name := portNamed(s, port.Static)
	if had, ok := s.app.Ports[name]; ok {
		if had.SharesProtocol(port) {
			return name
		}
		port.Protocol = intent.ProtocolBoth
	} else {
		name = freeName(label, fmt.Sprintf("port-%d", port.Static), func(name string) bool { return s.app.Ports[name].Static != 0 })
	}
	declared := s.try(line, fmt.Sprintf("port %d", port.Static), func(a *intent.App) {
		if a.Ports == nil {
			a.Ports = map[string]intent.Port{}
		}
		a.Ports[name] = port
	})
	if !declared {
		return ""
	}
	s.portLines[name] = cmp.Or(s.portLines[name], line)
	return name
}

// noteSharing reports the ports and volumes that containers had apart or in common, and copies do not.
func noteSharing(s *service) {
	for _, name := range slices.Sorted(maps.Keys(s.portLines)) {
		number, line := s.app.Ports[name].Static, s.portLines[name]
		rival := slices.IndexFunc(s.project.services, func(o *service) bool { return o != s && !o.idle() && portNamed(o, number) != "" })
		switch remedy := fmt.Sprintf("To share a host, make the program listen on ${port.%s}, and replace static by service in the HCL", name); {
		case s.idle():
		case s.app.Copies() > 1:
			s.note(line, "each copy needs a host of its own for port %d. %s", number, remedy)
		case rival >= 0:
			s.note(line, "app %s has port %d too, so the two need different hosts. %s", s.project.services[rival].app.Name, number, remedy)
		}
	}
	noteSharedVolumes(s)
}
