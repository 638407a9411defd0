package ingress

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/ingress/proxy"
	"github.com/ganglion-mesh/ganglion/internal/wire/names"
)

// ports holds the ingress's HTTP port and HTTPS port, in that order.
type ports [2]int

// portKeys are the names of the two ports' settings in the ingress block.
var portKeys = [...]string{"http_port", "https_port"}

func portsOf(o *state.IngressOrder) ports { return ports{o.Spec.HTTPPort, o.Spec.HTTPSPort} }

// buildTable builds the proxy's routing table from the routes and the ready copies that this host can reach.
func buildTable(o *state.IngressOrder, view names.View) proxy.Table {
	t := proxy.Table{
		HTTPPort: o.Spec.HTTPPort, HTTPSPort: cmp.Or(o.Spec.PublicPort, o.Spec.HTTPSPort), Trusted: o.Spec.Trusted(), Thumbprint: o.Thumbprint,
		HealthPath: o.Spec.HealthPath, DefaultCertificate: o.Spec.DefaultCertificate, ProxyProtocol: o.Spec.ProxyProtocol, AccessLog: o.Spec.AccessLog,
		Backends: map[string][]proxy.Backend{}, Spares: map[string][]proxy.Backend{}, Doubted: map[string][]proxy.Backend{},
		Lost: map[string][]proxy.Backend{},
	}

	for _, r := range o.Routes {
		route := proxy.Route{Name: r.Name, Path: r.Path, App: r.App, Port: r.Port, Plain: r.TLS == intent.TLSOff, ACME: r.TLS == intent.TLSAuto}
		if route.Redirect, route.Sticky = r.Redirect, r.Sticky; r.Clients != "" {
			route.Guard = &proxy.Guard{Port: r.GuardedPort, Clients: r.Clients.Networks()}
		}
		service, _ := view.Service(r.App)
		port, _ := service.Port(cmp.Or(r.GuardedPort, r.Port))
		route.Asleep, route.Selected, route.Down = service.Asleep, port.Selected, len(port.Down) > 0
		t.Routes = append(t.Routes, route)
		if service.Unready || t.Backends[route.Target()] != nil {
			continue
		}
		addBackends(t.Backends, route, port.Backends)
		addBackends(t.Spares, route, port.Spares)
		for i, b := range port.Spares {
			t.Spares[route.Target()][i].Reads = slices.Contains(port.Readers, b)
		}
		addBackends(t.Doubted, route, port.Doubted)
		addBackends(t.Lost, route, port.Lost)
	}
	return t
}

func addBackends(byTarget map[string][]proxy.Backend, route proxy.Route, list []names.Backend) {
	for _, b := range list {
		byTarget[route.Target()] = append(byTarget[route.Target()], proxy.Backend{Addr: b.Addr, Version: b.Version, Copy: b.N, Host: b.Host})
	}
}

// certificates maps each DNS name to its certificate chain and private key, as PEM.
type certificates map[string][]byte

// assignedCertificates returns the certificates that the leader has assigned to the ingress. A DNS name keeps its earlier
// certificate until the new one has reached this host.
func assignedCertificates(assigned *state.IngressOrder, earlier certificates, getSecret func(name string, version int) ([]byte, error)) certificates {
	out := certificates{}
	for name, ref := range assigned.Certificates {
		if value, _ := getSecret(ref.Name, ref.Version); value != nil { // treat an error like a value that has not arrived
			out[name] = value
		} else if earlier[name] != nil {
			out[name] = earlier[name]
		}
	}
	return out
}

// portConflict returns a message if an app on this host uses one of the ingress's ports, or "". The ingress must not wait
// for such a port, or it would grab the port when the app restarts. The message does not name the app, because operators of
// other apps see it.
func portConflict(want ports, assigned []state.Assignment, view names.View) string {
	for i, port := range want {
		static := func(a state.Assignment) bool {
			return a.Spec.Run.HostNetwork() && !a.Placement.Stopped &&
				slices.ContainsFunc(slices.Collect(maps.Values(a.Spec.Ports)), func(p intent.Port) bool { return p.Static == port && p.TCP() })
		}
		published := func(s names.Service) bool {
			return slices.ContainsFunc(s.Ports, func(p names.Port) bool { return int(p.Publish.Port()) == port && p.Port().TCP() && !p.IsRange() })
		}
		if slices.ContainsFunc(assigned, static) || slices.ContainsFunc(view.Services, published) {
			return fmt.Sprintf("an app has port %d, which the ingress needs: give the app another port and a route, or set %s in the ingress block", port, portKeys[i])
		}
	}
	return ""
}

// chooseProcessForVersion picks which of the two ingress processes, 0 or 1, should run the given version. It prefers one that already has
// that version, then an unused one. Replacing a process that is serving traffic is the last resort.
func chooseProcessForVersion(version string, processes [2]processStatus) int {
	rank := func(s processStatus) int {
		switch {
		case s.version == version && s.acceptsConnections():
			return 0
		case s.version == version:
			return 1
		case !s.busy:
			return 2
		case !s.acceptsConnections():
			return 3
		}
		return 4
	}
	if rank(processes[1]) < rank(processes[0]) {
		return 1
	}
	return 0
}
