package compose

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
	"github.com/ganglion-mesh/ganglion/internal/lib/passwords"
	"github.com/ganglion-mesh/ganglion/internal/load/compose/model"
)

// On the host's network (Options.HostNetwork), Compose service names do not resolve. This file therefore rewrites addresses
// such as db:5432 to placeholders such as ${app.db.pg}, which the mesh fills in.

// serviceAddress is an occurrence of a service's hostname, with an optional port, in a command or a variable.
type serviceAddress struct {
	from, to        int // the byte range of the name and its port in the text
	host            string
	port            int    // the port that follows the hostname, or 0 if there is none
	inURL           bool   // the name follows :// or @
	afterHostOption bool   // the name follows -h, --host or host=
	scheme          string // the URL scheme without a driver suffix: postgresql for postgresql+asyncpg
}

// hostCandidate matches a word that may be a hostname. The groups are scheme, user, host and port.
var hostCandidate = lazyregexp.New(`(?:([A-Za-z][\w+.-]{0,30})://)?([^\s/@,=]{0,200}@)?([\w.-]+)(?::([0-9]+))?`)

// hostOption matches text that ends in an option whose value is a hostname, such as -h, --host or host=.
var hostOption = lazyregexp.New(`(?i)(?:(?:^|\s)(?:-h|--[a-z-]*host)\s+|host=)$`)

// findAddresses finds the hostnames of services in a text, except within paths and longer words. For a command argument,
// previousArg lets it recognize forms such as "-h db".
func findAddresses(p *project, previousArg, text string) (found []serviceAddress) {
	if p.searchedBytes += len(text); p.searchedBytes > intent.MaxSpec {
		return nil // too much text to search; the conversion fails later with a size error
	}

	for _, m := range hostCandidate().FindAllStringSubmatchIndex(text, -1) {
		a := serviceAddress{from: m[6], to: m[1], host: text[m[6]:m[7]], inURL: m[2] >= 0}
		if len(p.servicesByHost[a.host]) == 0 {
			continue
		}

		if a.inURL {
			a.scheme, _, _ = strings.Cut(strings.ToLower(text[m[2]:m[3]]), "+")
		}
		if a.from == 0 {
			a.afterHostOption = hostOption().MatchString(previousArg + " ")
		} else {
			a.afterHostOption = hostOption().MatchString(text[max(0, a.from-40):a.from])
		}
		if m[8] >= 0 {
			a.port = portNumber(text[m[8]:m[9]])
		}
		a.inURL = a.inURL || m[4] >= 0 && a.port > 0

		// The name counts only as a whole word, and only if its port, if any, is valid.
		begins := a.inURL || m[0] == 0 || strings.ContainsRune(" \t\n,;=(['\"", rune(text[m[0]-1]))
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
	// hostVariable matches the names of variables that hold a host. It captures the prefix, such as DB_ in DB_HOST,
	// which the matching port variable has too.
	hostVariable    = lazyregexp.New(`(?i)^(.*)(?:HOST|HOSTNAME|SERVER|ADDR|ADDRESS)$`)
	addressVariable = lazyregexp.New(`(?i)HOST|SERVER|ADDR|URL|URI|ENDPOINT|BROKER|CONNECT`)
	// otherVariable matches variables whose value often equals the name of a service by chance.
	otherVariable = lazyregexp.New(`(?i)(USER|USERNAME|_NAME|DB|DATABASE|PASS|PASSWORD|PASSWD|TYPE|DRIVER|ENGINE|VENDOR|CLIENT|ADAPTER|CONNECTION)$`)
	tlsSchemes    = []string{"https", "wss", "rediss", "amqps", "mqtts", "ldaps"}
)

// meshDNSName returns the DNS name of the app's service address, assuming that the mesh has the default name, main.
func meshDNSName(s *service) string { return s.app.Name + ".main.internal" }

// rewriteServiceAddresses replaces addresses of other services, such as db:5432, with placeholders such as ${app.db.pg}.
// Where it is unsure, it leaves the text alone and warns the user. fieldName is the Compose key or variable that holds the
// text. previousArg is the preceding command argument, if any.
func rewriteServiceAddresses(s *service, pos model.Pos, fieldName, previousArg, text string) string {
	var out strings.Builder
	done := 0
	for _, a := range findAddresses(s.project, previousArg, text) {
		other := s.project.servicesByHost[a.host][0]
		switch link := referenceForAddress(s, pos, fieldName, a); {
		case link != "":
			out.WriteString(text[done:a.from] + link)
			done = a.to
		case other == s && (a.inURL || a.afterHostOption || a.port > 0 || hostVariable().MatchString(fieldName)):
			s.note(pos, "%s has the service's own name %s, which does not resolve. Write 0.0.0.0 to listen, or %s to connect",
				clip.Quoted(fieldName), quote(a.host), meshDNSName(s))
		case other != s && (a.inURL || a.port > 0 || !otherVariable().MatchString(fieldName) && !passwords.SuggestedBy(fieldName)):
			s.note(pos, "%s has the name %s, which does not resolve. If it is a host, write %s", clip.Quoted(fieldName), quote(a.host), meshDNSName(other))
		}
	}
	return out.String() + text[done:]
}

// referenceForAddress returns the reference that replaces an address, or "" if it is not certain that the address means another
// service.
func referenceForAddress(s *service, pos model.Pos, field string, a serviceAddress) string {
	owners := s.project.servicesByHost[a.host]
	other, number := owners[0], cmp.Or(a.port, schemePorts[a.scheme])
	switch {
	case len(owners) > 1 || other == s || slices.Contains(tlsSchemes, a.scheme): // a TLS address keeps its hostname, which the certificate must match
	case number == 0 && (a.inURL || a.afterHostOption):
		return ensureHostReference(s, other, pos, field)
	case number == 0:
	case a.inURL || a.afterHostOption || servicePort(other, number) != "" || number == imagePort(other) || addressVariable().MatchString(field):
		// NAME:NUMBER alone is not enough, because "redis:7" may be an image
		if port := ensureServicePort(s, other, pos, number); port != "" {
			return intent.AppRef(other.app.Name).Addr(port)
		}
	}
	return ""
}

// ensureHostReference returns the replacement for a service's hostname that appears without a port, as in DB_HOST=db. This
// is usually a placeholder for that service's IP address. A client that connects to a default port still works, because the
// service's fixed port numbers are also valid at that address.
func ensureHostReference(s, other *service, pos model.Pos, field string) string {
	other.isNeeded, other.isReached = true, true
	if number := imagePort(other); number > 0 && len(other.app.Ports) == 0 {
		ensureServicePort(s, other, pos, number)
	}
	if len(other.app.Ports) == 0 {
		s.note(pos, "%s gets the name %s, which resolves if the mesh is named main and the image exposes a port. To be sure, list the port of %s in expose",
			clip.Quoted(field), meshDNSName(other), other.app.Name)
		return meshDNSName(other)
	}
	ref, port := intent.AppRef(other.app.Name), slices.Min(slices.Collect(maps.Keys(other.app.Ports)))
	s.note(pos, "%s names app %s without a port: pass the port too, because it differs on a host without nftables", clip.Quoted(field), other.app.Name)
	return ref.Host(port)
}

// ensureServicePort records that s connects to the other service at a port number, and returns the name of that port, or "". Under
// Docker, containers also reach ports that the file does not list, so ensureServicePort declares a missing one.
func ensureServicePort(s, other *service, pos model.Pos, number int) string {
	other.isNeeded, other.isReached = true, true
	if name := servicePort(other, number); name != "" {
		return name
	}
	name := addHostPort(other, pos, intent.Port{Static: number}, "")
	if name != "" && number != imagePort(other) {
		other.note(pos, "port %d is added as TCP, because app %s connects to it", number, s.app.Name)
	}
	return name
}

// servicePort returns the name of the port that clients reach by connecting to the service at this number, or "".
func servicePort(s *service, number int) string {
	for name, p := range s.app.Ports {
		if p.Service == number && p.TCP() {
			return name
		}
	}
	return portNameOf(s, number)
}

// rewriteAddressesInCommand replaces the addresses of other services in the words of a command.
func rewriteAddressesInCommand(s *service, n *model.Node, argv []string) {
	for i, word := range argv {
		if i > 0 {
			argv[i] = rewriteServiceAddresses(s, n.Pos, n.Key, argv[i-1], word)
		} else if strings.ContainsAny(word, ":= ") { // a plain first word is a program or a subcommand
			argv[i] = rewriteServiceAddresses(s, n.Pos, n.Key, "", word)
		}
	}
}

// pointChecksAtLocalhost replaces the service's own name in its check by localhost. A service address leads only
// to ready copies, so a check that asked its own app there would never pass.
func pointChecksAtLocalhost(s *service) {
	for _, check := range s.app.Checks {
		for i := 1; i < len(check.Command); i++ {
			var out strings.Builder
			word, done := check.Command[i], 0
			for _, a := range findAddresses(s.project, check.Command[i-1], word) {
				switch owners := s.project.servicesByHost[a.host]; {
				case !a.inURL && !a.afterHostOption && a.port == 0:
				case slices.Contains(owners, s):
					out.WriteString(word[done:a.from] + "localhost")
					done = a.from + len(a.host)
				default:
					s.note(s.source.Get("healthcheck").Pos, "healthcheck has the name %s, which does not resolve: write %s", quote(a.host), meshDNSName(owners[0]))
				}
			}
			check.Command[i] = out.String() + word[done:]
		}
	}
}

// rewriteAddressesInEnv replaces the addresses of other services in env.
func rewriteAddressesInEnv(s *service, env map[string]string, places map[string]model.Pos) {
	written := maps.Clone(env)
	for _, name := range slices.Sorted(maps.Keys(env)) {
		if at := places[name]; env[name] == written[name] && !rewriteHostAndPortVars(s, at, name, env) {
			env[name] = rewriteServiceAddresses(s, at, name, "", env[name])
		}
	}
}

// rewriteHostAndPortVars converts a pair of variables such as DB_HOST=db and DB_PORT to references, and reports whether it did.
func rewriteHostAndPortVars(s *service, pos model.Pos, name string, env map[string]string) bool {
	m, owners := hostVariable().FindStringSubmatch(name), s.project.servicesByHost[env[name]]
	if m == nil || len(owners) != 1 || owners[0] == s {
		return false
	}

	other, portVariable := owners[0], m[1]+"PORT"
	ref := intent.AppRef(other.app.Name)
	// PORT without a prefix is usually the port of the program itself.
	if number := portNumber(env[portVariable]); number > 0 && m[1] != "" {
		port := ensureServicePort(s, other, pos, number)
		if port != "" {
			env[name], env[portVariable] = ref.Host(port), ref.Port(port)
		}
		return port != ""
	}
	env[name] = ensureHostReference(s, other, pos, name)
	return true
}
