package state

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/radix"
	"github.com/ganglion-mesh/ganglion/internal/spec"
)

// MaxRoutes limits the routes of a mesh.
const MaxRoutes = 2048

// IngressKey is the key that identifies the ingress in the map PutIntents.Expect.
const IngressKey = intent.ChangeIngress + "/" + intent.IngressName

// Ingress is the declared ingress as stored.
type Ingress struct {
	Spec     intent.Ingress `json:"spec"`
	Set      string         `json:"set,omitempty"`
	Modified uint64         `json:"modified"` // index of the last change of Spec or Set
}

// DeleteIngress removes the ingress declaration, so that the defaults apply again.
type DeleteIngress struct{}

// AppRoute is a route with its app.
type AppRoute struct {
	App string `json:"app"`
	intent.Route
	// GuardedPort holds the port name of a route that admits only some clients; Port is then empty. This makes old agents
	// fail closed. They do not know about client restrictions, but without a port they cannot serve the route at all.
	GuardedPort string `json:"guarded_port,omitempty"`
}

// IngressOrder holds the settings, routes and certificates that a host needs to run the ingress.
type IngressOrder struct {
	Spec   intent.Ingress `json:"spec"`
	Routes []AppRoute     `json:"routes"` // by name and path
	// Certificates maps each DNS name to the secret that holds its certificate chain and key.
	Certificates map[string]SecretRef `json:"certificates,omitempty"`
	// Thumbprint is the thumbprint of the mesh's ACME account key. The ingress uses it to answer HTTP-01 challenges.
	Thumbprint string `json:"thumbprint,omitempty"`
}

// IngressOf returns the settings of the ingress with all defaults, also if none is declared.
func IngressOf(s *State) intent.Ingress {
	var spec intent.Ingress
	if s.ingress != nil {
		spec = s.ingress.Spec
	}
	if spec = spec.WithDefaults(); len(spec.Zones) == 0 {
		spec.Zones = []string{ServiceZone(s.meshName)}
	}
	return spec
}

// RoutesOf returns the routes of all apps by name and path. The caller must not change the list.
func RoutesOf(s *State) []AppRoute { return s.routes }

// RoutesNamed returns the routes with the given DNS name, sorted by path. The caller must not change the list.
func RoutesNamed(s *State, name string) []AppRoute {
	first, _ := slices.BinarySearchFunc(s.routes, name, func(r AppRoute, name string) int { return strings.Compare(r.Name, name) })
	end := first
	for end < len(s.routes) && s.routes[end].Name == name {
		end++
	}
	return s.routes[first:end]
}

// IngressHosts returns the sorted names of the hosts that are to run the ingress, or nil if the mesh has no routes.
func IngressHosts(s *State) (names []string) {
	if len(s.routes) == 0 {
		return nil
	}
	for e := range radix.Values(s.hosts) {
		if s.ingress.runsOn(&e.Host) {
			names = append(names, e.Name)
		}
	}
	return names
}

// RouteStatuses returns the status of each route of an app.
func RouteStatuses(s *State, app intent.App) (list []topology.RouteStatus) {
	for _, r := range app.Routes {
		list = append(list, routeStatus(s, r))
	}
	return list
}

func routeStatus(s *State, r intent.Route) topology.RouteStatus {
	spec := IngressOf(s)
	scheme, port, usual := "https", cmp.Or(spec.PublicPort, spec.HTTPSPort), 443
	if r.TLS == intent.TLSOff {
		scheme, port, usual = "http", spec.HTTPPort, 80
	}
	host := r.Name
	if port != usual {
		host += ":" + strconv.Itoa(port)
	}
	return routeWithCertificate(topology.RouteStatus{Route: r, URL: scheme + "://" + host + strings.TrimSuffix(r.Path, "/")}, s)
}

// ingressConfig returns the ingress configuration for the host, or nil if the host does not run the ingress.
func (h hostAssignmentBuilder) ingressConfig() *IngressOrder {
	if !h.runsIngress() {
		return nil
	}
	set := h.state.certificates
	return &IngressOrder{Spec: IngressOf(h.state), Routes: h.state.routesToServe(), Certificates: set.servedSecretsByDNSName(), Thumbprint: set.account.Public}
}

func (h hostAssignmentBuilder) runsIngress() bool {
	if len(h.state.routes) == 0 {
		return false
	}
	e, member := h.state.hosts.Get([]byte(h.host))
	return member && h.state.ingress.runsOn(&e.Host)
}

// runsOn reports whether a host runs the ingress. A worker runs it only if ingress.hosts names the worker, because the
// ingress has the private keys of all certificates.
func (ingress *Ingress) runsOn(h *Host) bool {
	if h.Worker {
		return ingress.listsHost(h.Name)
	}
	return ingress == nil || spec.IngressRunsOn(ingress.Spec, h.Name)
}

func (ingress *Ingress) listsHost(host string) bool {
	return ingress != nil && slices.Contains(ingress.Spec.Hosts, host)
}

// spec returns the declaration, or nil if there is none.
func (ingress *Ingress) spec() *intent.Ingress {
	if ingress == nil {
		return nil
	}
	return new(ingress.Spec)
}

// findRoutes collects the routes of all apps, sorted by name and path, for State.routes.
func (s *State) findRoutes() (list []AppRoute) {
	for e := range radix.Values(s.apps) {
		for _, r := range e.Spec.Routes {
			list = append(list, AppRoute{App: e.Spec.Name, Route: r})
		}
	}
	slices.SortStableFunc(list, func(a, b AppRoute) int { return a.Compare(b.Route) })
	return list
}
