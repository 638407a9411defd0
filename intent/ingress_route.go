package intent

import (
	"cmp"
	"fmt"
	"net/netip"
	"path"
	"slices"
	"strings"
	"unicode"

	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// Route sends the HTTP requests for a DNS name and a path to the ready copies of an app. It is not part of the app's version.
type Route struct {
	Name string `json:"name" hcl:",label"` // a DNS name such as app.example.com, or *.example.com, where * matches one label
	Path string `json:"path,omitempty"`    // a prefix of the URL path, matched by whole segments; default /
	Port string `json:"port,omitempty"`    // name of a port, which must accept a connection before a copy is ready; default: the only one
	// TLS is TLSAuto, TLSMesh, TLSOff, or the name of a secret with a certificate chain and its key
	// in PEM. The default is TLSMesh for a private name, and else TLSAuto.
	TLS string `json:"tls,omitempty"`

	Clients  Clients `json:"clients,omitempty"`  // the only client addresses and networks that the route serves; others get 403. Default: "private" for a private name, and else all
	Redirect string  `json:"redirect,omitempty"` // a DNS name to which each request is redirected
	Sticky   bool    `json:"sticky,omitempty"`   // a cookie keeps a client with one copy
}

// String returns the name, followed by the path unless that is the root.
func (r Route) String() string { return r.Name + strings.TrimSuffix(r.Path, "/") }

// Secret returns the secret that holds the route's certificate, or "".
func (r Route) Secret() string {
	if r.TLS == TLSAuto || r.TLS == TLSMesh || r.TLS == TLSOff {
		return ""
	}
	return r.TLS
}

// Wildcard reports whether the route's name begins with *.
func (r Route) Wildcard() bool { return strings.HasPrefix(r.Name, "*.") }

// privateZones are DNS zones that are reserved or commonly used for local names, and do not exist in the public DNS.
var privateZones = []string{"internal", "local", "localhost", "home.arpa", "test", "invalid", "lan", "home", "corp"}

// Private reports whether the route's name is local, so that no public CA issues a certificate for it.
func (r Route) Private() bool { return !strings.Contains(r.Name, ".") || r.Within(privateZones) }

// Within reports whether the route's name is one of the zones, or lies below one.
func (r Route) Within(zones []string) bool {
	return slices.ContainsFunc(zones, func(zone string) bool { return r.Name == zone || strings.HasSuffix(r.Name, "."+zone) })
}

// Compare orders routes by name and path.
func (r Route) Compare(o Route) int {
	return cmp.Or(cmp.Compare(r.Name, o.Name), cmp.Compare(r.Path, o.Path))
}

func normalizeDNSName(name string) string { return strings.TrimRight(strings.ToLower(name), ".") }

func (r Route) withDefaults(onlyPort string) Route {
	r.Name, r.Path = normalizeDNSName(r.Name), cmp.Or(strings.TrimRight(r.Path, "/"), "/")
	r.Redirect, r.Clients = normalizeDNSName(r.Redirect), r.Clients.normalized()
	setDefault(&r.Port, onlyPort)
	if r.Private() {
		setDefault(&r.TLS, TLSMesh)
	}
	setDefault(&r.TLS, TLSAuto)
	return r
}

func (r Route) withoutDefaults(onlyPort string) Route {
	defaults := Route{Name: r.Name}.withDefaults(onlyPort)
	clearDefault(&r.Path, defaults.Path)
	clearDefault(&r.Port, defaults.Port)
	clearDefault(&r.TLS, defaults.TLS)
	return r
}

// mapRoutes returns the result of the callback for each of the app's routes. The callback's second argument is the default
// port: the name of the app's only port, or "".
func (a App) mapRoutes(transform func(Route, string) Route) (routes []Route) {
	for _, r := range a.Routes {
		routes = append(routes, transform(r, onlyPort(a.Ports)))
	}
	return routes
}

// routesAdaptedToPorts returns the app's routes, adjusted to work with another version of the app. A route keeps its port if
// that version has a TCP port of the same name. Otherwise it takes the port of that version's matching route, or else that
// version's only port. A route left without a port is dropped, unless it is a redirect.
func (a App) routesAdaptedToPorts(otherVersion App) (routes []Route) {
	for _, r := range a.Routes {
		if p, ok := otherVersion.Ports[r.Port]; !ok || !p.TCP() {
			r.Port = onlyPort(otherVersion.Ports)
			if i := slices.IndexFunc(otherVersion.Routes, func(o Route) bool { return o.Compare(r) == 0 }); i >= 0 {
				r.Port = otherVersion.Routes[i].Port
			}
		}
		if p, ok := otherVersion.Ports[r.Port]; ok && p.TCP() || r.Redirect != "" {
			routes = append(routes, r)
		}
	}
	return routes
}

var (
	dnsLabelForm  = lazyregexp.New(`^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$`)
	routePathForm = lazyregexp.New(`^/[A-Za-z0-9._~!&'()+,=:@/-]*$`)
)

func isPlainPath(p string) bool {
	return len(p) <= syntax.MaxText && routePathForm().MatchString(p) && path.Clean(p) == p
}

// checkDNSName returns an error unless name, which is in lower case, is a valid DNS name.
func checkDNSName(name string) error {
	const maxDNSName = 253
	_, notAddr := netip.ParseAddr(strings.Trim(name, "[]"))
	switch {
	case len(name) > maxDNSName:
		return fmt.Errorf("the name has %d characters; at most %d are allowed", len(name), maxDNSName)
	case notAddr == nil:
		return fmt.Errorf("%s is an IP address; write a DNS name, such as app.example.com", syntax.Quote(name))
	case strings.ContainsAny(name, "/:"):
		return fmt.Errorf("%s is more than a DNS name; leave out the scheme, the port and the path", syntax.Quote(name))
	case strings.ContainsFunc(name, func(r rune) bool { return r > unicode.MaxASCII }):
		return fmt.Errorf("%s is not ASCII; write the name in the form that begins with xn--", syntax.Quote(name))
	case slices.ContainsFunc(strings.Split(name, "."), func(label string) bool { return !dnsLabelForm().MatchString(label) }):
		return fmt.Errorf("%s is not a DNS name such as app.example.com: use a-z, 0-9 and '-' between the dots", syntax.Quote(name))
	}
	return nil
}

// checkRoutes validates the app's routes. The app's defaults must already be filled in.
func (a App) checkRoutes(f field) {
	if rate := a.Update.MaxErrorRate; !(rate >= 0 && rate <= 1) {
		f.at("update.max_error_rate").fail("%v is not a share below 1; for five requests in a hundred, write 0.05 or \"5%%\"", rate)
	}

	routes := f.at("routes")
	switch {
	case len(a.Routes) == 0:
		return
	case len(a.Routes) > MaxRoutes:
		routes.fail("%d routes; at most %d are allowed", len(a.Routes), MaxRoutes)
		return
	case a.Once || a.Schedule != "":
		routes.item(0).fail("a job gets no requests; leave out the route, or once and schedule")
	case a.Run.Network == NetworkNone:
		routes.item(0).fail("the ingress cannot reach a copy with network = %q; write network = %q", NetworkNone, NetworkOwn)
	case Internal(a.Networks):
		routes.item(0).fail("all networks of the app are internal; add network %q {}", DefaultNetwork)
	}

	for i, r := range a.Routes {
		r.check(routes.item(i), a)
		for _, o := range a.Routes[:i] {
			if o.Compare(r) == 0 {
				routes.item(i).fail("%s is declared twice", syntax.Quote(r.String()))
				break
			} else if o.Name == r.Name && o.TLS != r.TLS {
				routes.item(i).at("tls").fail("another route of %s has another tls; a name has one certificate, so write the same in both", syntax.Quote(r.Name))
				break
			}
		}
	}
}

func (r Route) check(f field, a App) {
	f.at("name").failIf(checkDNSName(strings.TrimPrefix(r.Name, "*.")))
	if r.Wildcard() && strings.Count(r.Name, ".") < 2 {
		f.at("name").fail("clients accept no wildcard for %s; write one such as *.apps.example.com", syntax.Quote(r.Name))
	}
	if !isPlainPath(r.Path) {
		f.at("path").fail("%s is not a plain path such as /api; a path covers all below it, and has no pattern, query or escape", syntax.Quote(r.Path))
	}
	if slices.Contains([]string{"true", "false", "on", "yes", "no", "none"}, r.TLS) || syntax.CheckQualifiedName(r.TLS) != nil {
		f.at("tls").fail("want %q, %q, %q or the name of a secret", TLSAuto, TLSMesh, TLSOff)
	}

	r.Clients.checkAllowedAddresses(f.at("clients"))
	if r.Redirect != "" {
		f.at("redirect").failIf(checkDNSName(r.Redirect))
		if r.Redirect == r.Name {
			f.at("redirect").fail("the route would redirect to itself; write another name")
		}
	}

	port := f.at("port")
	p, known := a.Ports[r.Port]
	switch {
	case r.Redirect != "" && r.Port == "":
	case len(a.Ports) == 0 && a.Run.unresolvedImage(): // the image may expose a port once it is resolved
	case len(a.Ports) == 0:
		port.fail("the route needs a port, but the app declares none; add port \"http\" {}")
	case r.Port == "":
		port.fail("the app has %d ports; name the one that gets the requests: %s", len(a.Ports), strings.Join(sortedKeys(a.Ports), ", "))
	case !known:
		port.fail("%s is not a port of the app: %s", syntax.Quote(r.Port), syntax.AllowedValuesHint(r.Port, sortedKeys(a.Ports)))
	case !p.TCP():
		port.fail("port %s is UDP, and a route needs TCP", syntax.Quote(r.Port))
	}
}

// warnIfErrorRateUnused warns if an app without routes sets update.max_error_rate, which counts only requests through the ingress.
func warnIfErrorRateUnused(f field, a App) {
	if a.Update.MaxErrorRate > 0 && len(a.Routes) == 0 {
		f.at("update.max_error_rate").fail("only requests through the ingress count, and the app has no route")
	}
}
