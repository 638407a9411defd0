package state

import (
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/radix"
	"github.com/ganglion-mesh/ganglion/internal/spec"
)

// ingressEditor stores the ingress, and keeps the routes of all apps consistent with it.
type ingressEditor struct {
	state *State
	tx    *txn
}

// storeOrPruneIngress saves the ingress declaration of an apply. With pruning, it deletes a declaration that the same project made earlier
// and now omits.
func (ed *ingressEditor) storeOrPruneIngress(c PutIntents) {
	switch old := ed.state.ingress; {
	case c.Intents.Ingress != nil:
		ed.put(*c.Intents.Ingress, c.ownerOfShared())
	case old != nil && c.Prune && old.Set == c.Set:
		ed.drop()
	}
}

func (ed *ingressEditor) put(spec intent.Ingress, set string) {
	old := ed.state.ingress
	if old != nil && set == "" {
		set = old.Set
	}
	if old == nil || old.Set != set || !sameEncoding(old.Spec, spec) {
		ed.state.ingress, ed.tx.changed = &Ingress{spec, set, ed.tx.index}, true
	}
}

func (ed *ingressEditor) delete() *topology.Rejected {
	if ed.state.ingress == nil {
		return reject(topology.RejectUnknown, "delete ingress: none is declared; the ingress ends with the last route")
	}
	ed.drop()
	return nil
}

func (ed *ingressEditor) drop() { ed.state.ingress, ed.tx.changed = nil, true }

func (ed *ingressEditor) restore(saved *Ingress) {
	if saved == nil {
		ed.drop()
	} else {
		ed.put(saved.Spec, saved.Set)
	}
}

// updateAndCheckRoutes rebuilds State.routes after a command that changed routes or the ingress. It rejects a user's
// command that leaves a route which cannot work.
func (ed *ingressEditor) updateAndCheckRoutes(before *State, c Command) *topology.Rejected {
	changed := ed.state.ingress != before.ingress
	for name := range ed.tx.changedApps { // order does not matter
		oldApp, _ := before.App(name)
		newApp, _ := ed.state.App(name)
		changed = changed || !slices.Equal(oldApp.Spec.Routes, newApp.Spec.Routes)
	}
	if changed {
		ed.state.routes = ed.state.findRoutes()
		if len(before.routes)+len(ed.state.routes) > 0 {
			ed.tx.markAllHostsChanged()
		}
	}

	// Only the commands that declare or delete something are checked.
	if c.PutIntents == nil && c.Restore == nil && c.DeleteIngress == nil {
		return nil
	}
	if changed {
		if r := checkIngress(ed.state); r != nil {
			return r
		}
	}
	if name := IngressOf(ed.state).DefaultCertificate; name != "" && c.PutIntents != nil && name != IngressOf(before).DefaultCertificate {
		if named := RoutesNamed(ed.state, name); len(named) == 0 || named[0].TLS == intent.TLSOff {
			return reject(topology.RejectUnknown, "declare ingress: default_certificate: no route with TLS has the name %s; apply one first, or in the same apply", Clip(name))
		}
	}
	return checkIngressPorts(ed.state, before)
}

func checkIngress(s *State) *topology.Rejected {
	if len(s.routes) > MaxRoutes {
		return reject(topology.RejectLimit, "apply: the mesh would have %d routes, the limit is %d", len(s.routes), MaxRoutes)
	}

	app := IngressOf(s)
	for _, name := range spec.SecretsOfIngress(app) {
		if _, ok := s.secrets.Get(name); !ok {
			return reject(topology.RejectUnknown, "declare ingress: its DNS hook needs the secret %q, and there is none; run ganglion secret set %[1]s", Clip(name))
		}
	}

	for i, r := range s.routes {
		if why := checkCertificateObtainable(s, app, r); why != nil {
			return why
		}
		if i == 0 || s.routes[i-1].Name != r.Name {
			continue
		}
		if o := s.routes[i-1]; o.Path == r.Path {
			return reject(topology.RejectConflict,
				"apps %s and %s both have the route %v; give one of them another name or path, or move the route in one apply; nothing was changed", o.App, r.App, r.Route)
		} else if o.TLS != r.TLS {
			return reject(topology.RejectConflict, "route %v of app %s has tls = %q, and route %v of app %s has tls = %q; a name has one certificate, so write the same in both",
				o.Route, o.App, o.TLS, r.Route, r.App, r.TLS)
		}
	}
	return nil
}

// checkCertificateObtainable rejects a route for which no certificate can be obtained.
func checkCertificateObtainable(s *State, spec intent.Ingress, r AppRoute) *topology.Rejected {
	refuse := func(kind topology.RejectKind, format string, args ...any) *topology.Rejected {
		return reject(kind, "route %v of app %s: "+format, append([]any{r.Route, r.App}, args...)...)
	}
	_, stored := s.secrets.Get(r.Secret())
	switch {
	case r.Secret() != "" && !stored:
		return refuse(topology.RejectUnknown, "tls is not auto, mesh or off, and there is no secret %q; run cat CHAIN KEY | ganglion secret set %[3]s", r.Secret())
	case r.TLS == intent.TLSMesh && !r.Within(spec.Zones):
		return refuse(topology.RejectConflict, "the mesh's CA certifies only names in %s; add a zone of the name to ingress { zones = [...] }, or write tls = \"off\"",
			Clip(strings.Join(spec.Zones, ", ")))
	case r.TLS == intent.TLSAuto && r.Private() && spec.Authority == intent.DefaultAuthority:
		return refuse(topology.RejectConflict, "no public CA certifies a private name; write tls = \"mesh\"")
	case r.TLS == intent.TLSAuto && r.Wildcard() && spec.DNSHook == nil:
		return refuse(topology.RejectConflict, "the CA certifies a wildcard only after a proof by DNS; declare ingress { dns_hook {...} }, or give tls a secret")
	}
	return nil
}

// checkIngressPorts rejects a change after which an app and the ingress would need the same port on a host.
func checkIngressPorts(s, before *State) *topology.Rejected {
	if len(s.routes) == 0 {
		return nil
	}
	spec, fresh := IngressOf(s), len(before.routes) == 0 || s.ingress != before.ingress
	for e := range radix.Values(s.apps) {
		if !fresh && e.Modified == before.LastModifiedIndex(e.Spec.Name) {
			continue
		}
		for _, c := range declaredPortClaims(&e.App) {
			has := func(port int) bool { return port >= c.first && port < c.first+c.port.Numbers() }
			// If ingress.hosts limits the ingress to some hosts, an app may listen on the same ports on the remaining hosts.
			if c.port.TCP() && (has(spec.HTTPPort) || has(spec.HTTPSPort)) && (c.published || len(spec.Hosts) == 0) {
				return reject(topology.RejectConflict, "%v, and the ingress needs the ports %d and %d for route %v; give that app a route instead, "+
					"or set ingress { http_port, https_port }; nothing was changed", c, spec.HTTPPort, spec.HTTPSPort, s.routes[0].Route)
			}
		}
	}
	return nil
}
