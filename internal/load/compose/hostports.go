package compose

import (
	"cmp"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/load/compose/model"
)

// maxHostRange is the longest range of ports that an app on the host's network declares.
const maxHostRange = 32

// declareHostPorts declares the ports of a copy on the host's network. It uses the container side of the mapping,
// because the program listens on those numbers.
func declareHostPorts(s *service, m portMapping) {
	if m.count > maxHostRange {
		s.note(m.pos, "the ports from %d on are open, but not reserved: a range has at most %d ports", m.target, maxHostRange)
		return
	}
	for number := m.target; number < m.target+m.count; number++ {
		addHostPort(s, m.pos, intent.Port{Static: number, Protocol: m.protocol}, m.label)
	}

	if !s.project.HostNetwork { // the service chose network_mode: host, where Docker maps no ports either
		return
	}
	if m.published != "" && portNumber(m.published) != m.target {
		s.note(m.pos, "host port %s is left out: no port is translated, so clients use %d", quote(m.published), m.target)
	}
	if !slices.Contains([]string{"", "0.0.0.0", "::", "[::]"}, m.hostIP) {
		s.reportDifference(m.pos, "ports.host_ip", "the address %s cannot be honoured on the host's network: the port is open on all addresses", quote(m.hostIP))
	}
}

// addHostPort declares a port, or adds a protocol to it. It returns the name, or "" if the port is
// left out.
func addHostPort(s *service, pos model.Pos, port intent.Port, label string) string {
	name := portNameOf(s, port.Static)
	if existing, ok := s.app.Ports[name]; !ok {
		name = newPortName(s, portMapping{label: label, target: port.Static})
	} else if existing.SharesProtocol(port) {
		return name
	} else {
		port.Protocol = intent.ProtocolBoth
	}
	if !s.updateAppOrReportKey(pos, "ports", func(a *intent.App) { put(&a.Ports, name, port) }) {
		return ""
	}
	s.portLines[name] = cmp.Or(s.portLines[name], pos)
	return name
}

// noteHostPortConflicts notes port conflicts that arise on the host's network, where containers with separate networks had none.
func noteHostPortConflicts(s *service) {
	for _, name := range slices.Sorted(maps.Keys(s.portLines)) {
		number := s.app.Ports[name].Static
		rival := slices.IndexFunc(s.project.services, func(o *service) bool { return o != s && !o.hasNoCopies() && portNameOf(o, number) != "" })
		switch {
		case s.hasNoCopies():
		case s.app.Copies() > 1:
			s.note(s.portLines[name], "each copy needs a host of its own for port %d", number)
		case rival >= 0:
			s.note(s.portLines[name], "app %s has port %d too, so the two need different hosts", s.project.services[rival].app.Name, number)
		}
	}
}

// imagePorts holds the default ports of well-known images, by the last part of the image name. Compose files seldom list
// these ports, but a reference such as ${app.db.pg} needs one.
var imagePorts = map[string]int{
	"postgres": 5432, "postgresql": 5432, "postgis": 5432, "pgvector": 5432, "timescaledb": 5432,
	"mysql": 3306, "mariadb": 3306, "mongo": 27017, "mongodb": 27017,
	"redis": 6379, "valkey": 6379, "memcached": 11211, "rabbitmq": 5672, "nats": 4222,
}

// imagePort returns the port that the image of s listens on by default, or 0 if it is not known.
func imagePort(s *service) int {
	name, _, _ := strings.Cut(path.Base(s.app.Run.Image), ":")
	return imagePorts[strings.TrimSuffix(name, "@sha256")]
}

// hasOwnCommand reports whether the service replaces the command of its image.
func (s *service) hasOwnCommand() bool { return len(s.app.Run.Command)+len(s.app.Run.Args) > 0 }

// avoidImagePortConflict handles services that use the same image, such as a web server and its background worker. By
// default both would reserve the image's EXPOSE ports, and could not run on one host. It sets NoExpose if this service looks
// like the worker, and otherwise only warns.
func avoidImagePortConflict(s *service) {
	if len(s.app.Ports) > 0 || s.app.Once || s.hasNoCopies() || s.app.Run.Image == blankImage {
		return
	}

	var twin *service
	for _, o := range s.project.services {
		if o == s || o.app.Run.Image != s.app.Run.Image || o.app.Once || o.hasNoCopies() {
			continue
		}
		twin = o
		if s.hasOwnCommand() && !s.isReached && (len(o.portLines) > 0 || !o.hasOwnCommand()) {
			s.app.Run.NoExpose = true
			s.note(s.source.Pos, "expose = false keeps the image's ports free for app %s. If this service listens too, list its port in expose", o.app.Name)
			return
		}
	}
	if twin != nil {
		s.note(s.source.Pos, "app %s has the same image. If the image exposes a port, the two need different hosts; list the port of each in expose", twin.app.Name)
	}
}
