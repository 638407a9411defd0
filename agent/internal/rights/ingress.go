package rights

import (
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
)

// authorizeRoutes checks the new ingress routes of an app, for an operator who is limited to some apps. It refuses a route that
// would take requests from another app, or that would serve a certificate stored in a secret.
func authorizeRoutes(op api.Operator, st *state.State, app intent.App) error {
	for _, r := range app.Routes {
		named := state.RoutesNamed(st, r.Name)
		if slices.ContainsFunc(named, func(o state.AppRoute) bool { return o.App == app.Name && o.Path == r.Path && o.TLS == r.TLS }) {
			continue
		}
		if r.Secret() != "" && !slices.ContainsFunc(named, func(o state.AppRoute) bool { return o.TLS == r.TLS }) {
			return deniedError(op, "give route "+r.String()+" the secret "+r.Secret())
		}
		if _, zone, ok := strings.Cut(r.Name, "."); ok && len(named) == 0 {
			named = state.RoutesNamed(st, "*."+zone)
		}
		if slices.ContainsFunc(named, func(o state.AppRoute) bool { return !op.Covers(o.App) }) {
			return deniedError(op, "give app "+app.Name+" the route "+r.String()+", whose name another app serves")
		}
	}
	return nil
}
