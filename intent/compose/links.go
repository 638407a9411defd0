package compose

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/intent/compose/model"
	"github.com/ganglion-mesh/ganglion/internal/clip"
)

// A copy on the network of its host cannot resolve the names of services. This file replaces them by
// references, for Options.HostNetwork.

// address is the name of a service in a text.
type address struct {
	from, to int // the name and its port in the text
	host     string
	port     int    // 0: none
	url      bool   // it follows :// or @
	option   bool   // it follows -h, --host or host=
	scheme   string // without a driver, as in postgresql+asyncpg
}

// candidate matches a word that may be a host. The groups are scheme, user, host and port.
var candidate = pattern(`(?:([A-Za-z][\w+.-]{0,30})://)?([^\s/@,=]{0,200}@)?([\w.-]+)(?::([0-9]+))?`)

// hostOption matches the end of a text after which a host follows.
var hostOption = pattern(`(?i)(?:(?:^|\s)(?:-h|--[a-z-]*host)\s+|host=)$`)

// addresses finds the names of services in a text, except in paths and in longer words. before is
// the previous word of a command.
func addresses(p *project, before, text string) (found []address) {
	if p.searched += len(text); p.searched > intent.MaxSpec {
		return nil // Apps refuses the project
	}
	for _, m := range candidate().FindAllStringSubmatchIndex(text, -1) {
		a := address{from: m[6], to: m[1], host: text[m[6]:m[7]], url: m[2] >= 0}
		if len(p.hosts[a.host]) == 0 {
			continue
		}
		if a.url {
			a.scheme, _, _ = strings.Cut(strings.ToLower(text[m[2]:m[3]]), "+")
		}
		if a.from == 0 {
			a.option = hostOption().MatchString(before + " ")
		} else {
			a.option = hostOption().MatchString(text[max(0, a.from-40):a.from])
		}
		if m[8] >= 0 {
			a.port = portNumber(text[m[8]:m[9]])
		}
		a.url = a.url || m[4] >= 0 && a.port > 0
		begins := a.url || m[0] == 0 || strings.ContainsRune(" \t\n,;=(['\"", rune(text[m[0]-1]))
		ends := a.to == len(text) || strings.ContainsRune(" \t\n,;)]'\"/?", rune(text[a.to]))
		if begins && ends && (a.port > 0 || m[8] < 0) {
			found = append(found, a)
		}
	}
	return found
}

// schemePorts are the ports that URLs imply.
var schemePorts = map[string]int{
	"http": 80, "ws": 80, "postgres": 5432, "postgresql": 5432, "mysql": 3306, "mariadb": 3306,
	"redis": 6379, "amqp": 5672, "mongodb": 27017, "nats": 4222, "mqtt": 1883,
}

var (
	// hostVariable matches the names of variables that hold a host, and captures the part that the
	// variable for its port shares.
	hostVariable    = pattern(`(?i)^(.*)(?:HOST|HOSTNAME|SERVER|ADDR|ADDRESS)$`)
	addressVariable = pattern(`(?i)HOST|SERVER|ADDR|URL|URI|ENDPOINT|BROKER|CONNECT`)
	// otherVariable matches variables whose value often equals the name of a service by chance.
	otherVariable = pattern(`(?i)(USER|USERNAME|_NAME|DB|DATABASE|PASS|PASSWORD|PASSWD|TYPE|DRIVER|ENGINE|VENDOR|CLIENT|ADAPTER|CONNECTION)$`)
	tlsSchemes    = []string{"https", "wss", "rediss", "amqps", "mqtts", "ldaps"}
)

// meshName returns the name that hosts resolve to the service address, in a mesh with the default name.
func meshName(s *service) string { return s.app.Name + ".main.internal" }

// linkText replaces the addresses of other services in a text by references. It reports the
// names that it cannot replace with certainty. The argument field names the key or the variable that
// holds the text. In a command, before is the word that precedes the text.
func linkText(s *service, at model.Pos, field, before, text string) string {
	var out strings.Builder
	done := 0
	for _, a := range addresses(s.project, before, text) {
		other := s.project.hosts[a.host][0]
		switch link := linkAddress(s, at, field, a); {
		case link != "":
			out.WriteString(text[done:a.from] + link)
			done = a.to
		case other == s && (a.url || a.option || a.port > 0 || hostVariable().MatchString(field)):
			s.note(at, "%s has the service's own name %s, which does not resolve. Write 0.0.0.0 to listen, or %s to connect", clip.Quoted(field), quote(a.host), meshName(s))
		case other != s && (a.url || a.port > 0 || !otherVariable().MatchString(field) && !secretName().MatchString(field)):
			s.note(at, "%s has the name %s, which does not resolve. If it is a host, write %s", clip.Quoted(field), quote(a.host), meshName(other))
		}
	}
	return out.String() + text[done:]
}

// linkAddress returns the replacement for an address, or "" if it is not certain.
func linkAddress(s *service, at model.Pos, what string, a address) string {
	owners := s.project.hosts[a.host]
	other, number := owners[0], cmp.Or(a.port, schemePorts[a.scheme])
	switch {
	case len(owners) > 1 || other == s || slices.Contains(tlsSchemes, a.scheme): // a certificate is valid for a name only
	case number == 0 && (a.url || a.option):
		return useHost(s, other, at, what)
	case number == 0:
	case a.url || a.option || servicePort(other, number) != "" || number == imagePort(other) || addressVariable().MatchString(what): // "redis:7" may be an image
		if port := usePort(s, other, at, number); port != "" {
			return intent.AppRef(other.app.Name).Addr(port)
		}
	}
	return ""
}

// useHost returns the host at which s reaches other, for a program that chooses the port itself.
// All ports of an app share its service address, and keep their static numbers there.
func useHost(s, other *service, at model.Pos, what string) string {
	other.needed, other.reached = true, true
	if number := imagePort(other); number > 0 && len(other.app.Ports) == 0 {
		usePort(s, other, at, number)
	}
	if len(other.app.Ports) == 0 {
		s.note(at, "%s gets the name %s, which resolves if the mesh is named main and the image exposes a port. To be sure, list the port of %s in expose", clip.Quoted(what), meshName(other), other.app.Name)
		return meshName(other)
	}
	ref, port := intent.AppRef(other.app.Name), slices.Min(slices.Collect(maps.Keys(other.app.Ports)))
	s.note(at, "%s names app %s without a port: pass the port too, because it differs on a host without nftables", clip.Quoted(what), other.app.Name)
	return ref.Host(port)
}

// usePort returns the name of the port at which s reaches other, or "". Containers reach ports that
// the file does not list, so usePort declares a missing one.
func usePort(s, other *service, at model.Pos, number int) string {
	other.needed, other.reached = true, true
	if name := servicePort(other, number); name != "" {
		return name
	}
	name := addHostPort(other, at, intent.Port{Static: number}, "")
	if name != "" && number != imagePort(other) {
		other.note(at, "port %d is added as TCP, because app %s connects to it", number, s.app.Name)
	}
	return name
}

// servicePort returns the name of the port with that number at the service address, or "".
func servicePort(s *service, number int) string {
	for name, p := range s.app.Ports {
		if p.Service == number && p.TCP() {
			return name
		}
	}
	return portNamed(s, number)
}

// linkCommand replaces the addresses of other services in the words of a command.
func linkCommand(s *service, n *model.Node, argv []string) {
	for i, word := range argv {
		if i > 0 {
			argv[i] = linkText(s, n.Pos, n.Key, argv[i-1], word)
		} else if strings.ContainsAny(word, ":= ") { // a plain first word is a program or a subcommand
			argv[i] = linkText(s, n.Pos, n.Key, "", word)
		}
	}
}

// linkCheck replaces the service's own name in its check by localhost. A service address leads only
// to ready copies, so a check that asked its own app there would never pass.
func linkCheck(s *service) {
	for _, check := range s.app.Checks {
		for i := 1; i < len(check.Command); i++ {
			var out strings.Builder
			word, done := check.Command[i], 0
			for _, a := range addresses(s.project, check.Command[i-1], word) {
				switch owners := s.project.hosts[a.host]; {
				case !a.url && !a.option && a.port == 0:
				case slices.Contains(owners, s):
					out.WriteString(word[done:a.from] + "localhost")
					done = a.from + len(a.host)
				default:
					s.note(s.source.Get("healthcheck").Pos, "healthcheck has the name %s, which does not resolve: write %s", quote(a.host), meshName(owners[0]))
				}
			}
			check.Command[i] = out.String() + word[done:]
		}
	}
}

// linkEnvironment replaces the addresses of other services in env.
func linkEnvironment(s *service, env map[string]string, places map[string]model.Pos) {
	written := maps.Clone(env)
	for _, name := range slices.Sorted(maps.Keys(env)) {
		if at := places[name]; env[name] == written[name] && !linkHost(s, at, name, env) {
			env[name] = linkText(s, at, name, "", env[name])
		}
	}
}

// linkHost converts DB_HOST=db together with DB_PORT, and reports whether it did.
func linkHost(s *service, at model.Pos, name string, env map[string]string) bool {
	m, owners := hostVariable().FindStringSubmatch(name), s.project.hosts[env[name]]
	if m == nil || len(owners) != 1 || owners[0] == s {
		return false
	}
	other, portVariable := owners[0], m[1]+"PORT"
	ref := intent.AppRef(other.app.Name)
	// PORT without a prefix is usually the port of the program itself.
	if number := portNumber(env[portVariable]); number > 0 && m[1] != "" {
		port := usePort(s, other, at, number)
		if port != "" {
			env[name], env[portVariable] = ref.Host(port), ref.Port(port)
		}
		return port != ""
	}
	env[name] = useHost(s, other, at, name)
	return true
}
