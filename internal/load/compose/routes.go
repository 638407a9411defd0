package compose

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/load/compose/model"
)

// routeKey is the Compose key that declares one route or a list of routes for a service. x-ganglion.route is a synonym.
const routeKey = "x-ganglion-route"

// route is a route as a Compose file has it.
type route struct {
	intent.Route
	containerPort int // the port number in the container; 0 selects the app's only port
}

// readRoutes converts the routes of a service. If there are none, it suggests those that the service's proxy labels describe.
func readRoutes(s *service) {
	n, own := s.source.Get(routeKey), s.source.Get(model.Extension, "route")
	if n != nil && own != nil {
		s.reportFatal(n.Pos, "%s and %s.route declare the same; keep one", routeKey, model.Extension)
	}
	switch n = cmp.Or(n, own); {
	case n.Empty():
		suggestRoutes(s)
	case len(n.Items) > intent.MaxRoutes:
		s.reportFatal(n.Pos, "%s: %d routes; at most %d are allowed", routeKey, len(n.Items), intent.MaxRoutes)
	case len(n.Items) > 0:
		for _, item := range n.Items {
			readRoute(s, item)
		}
	default:
		readRoute(s, n)
	}
}

// readRoute converts one route, which is written as NAME[/PATH] or as a mapping.
func readRoute(s *service, n *model.Node) {
	var r route
	r.Name = cmp.Or(n.Get("name"), n).Text
	if name, path, ok := strings.Cut(r.Name, "/"); ok && !strings.HasSuffix(name, ":") {
		r.Name, r.Path = name, "/"+path
	}

	for _, e := range n.Entries {
		switch {
		case e.Key == "clients":
			r.Clients = intent.Clients(" " + e.Text) // with the space, an empty list is refused as blank instead of allowing all clients
			for _, item := range e.Items {
				r.Clients += intent.Clients(" " + item.Text)
			}
		case !e.Scalar:
			s.reportFatal(e.Pos, "%s: %s takes one value", routeKey, quote(e.Key))
			return
		case e.Key == "name":
		case e.Key == "path" && r.Path == "":
			r.Path = e.Text
		case e.Key == "redirect":
			r.Redirect = e.Text
		case e.Key == "sticky" && slices.Contains([]string{"true", "false"}, strings.ToLower(e.Text)):
			r.Sticky = strings.EqualFold(e.Text, "true")
		case e.Key == "tls":
			r.TLS = e.Text
		case e.Key == "port" && portNumber(e.Text) > 0:
			r.containerPort = portNumber(e.Text)
		case e.Key == "port" && s.source.Get(model.Extension, "port", e.Text) != nil:
			r.Port = e.Text
		default:
			s.reportFatal(e.Pos, "%s: %s: %s is not understood; a route has a name, a path, tls, clients, redirect, "+
				"sticky (true or false), and as port the number in the container", routeKey, quote(e.Key), quote(e.Text))
			return
		}
	}

	if err := s.updateAppIfValid(func(a *intent.App) { r.addTo(s, a) }); err != nil {
		s.reportFatal(n.Pos, "%s: %s", routeKey, firstReason(err))
	}
}

// addTo adds the route to the app. If the route targets a container port that the app has not declared, that port is added
// too.
func (r route) addTo(s *service, a *intent.App) {
	names := slices.DeleteFunc(slices.Sorted(maps.Keys(a.Ports)), func(name string) bool {
		return !a.Ports[name].TCP() || r.containerPort != 0 && a.Ports[name].Static != r.containerPort
	})
	switch {
	case r.Port != "":
	case len(names) == 0 && r.containerPort != 0:
		r.Port = newPortName(s, portMapping{target: r.containerPort})
		put(&a.Ports, r.Port, intent.Port{Static: r.containerPort})
	case len(names) > 0 && !slices.ContainsFunc(names, func(name string) bool { return a.Ports[name].Static != a.Ports[names[0]].Static }):
		r.Port = names[0]
	}
	a.Routes = append(slices.Clip(a.Routes), r.Route)
}
