package state

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/radix"
)

// PublishedPorts returns the host ports that apps publish or that the ingress uses, or nil if there are none.
func (s *State) PublishedPorts() (ports map[int]bool) {
	if len(s.routes) > 0 {
		spec := IngressOf(s)
		ports = map[int]bool{spec.HTTPPort: true, spec.HTTPSPort: true}
	}
	for x := range radix.Values(s.services) {
		for _, p := range x.Ports {
			if !p.Publish.IsValid() {
				continue
			}
			if ports == nil {
				ports = map[int]bool{}
			}
			for i := range max(p.Count, 1) {
				ports[int(p.Publish.Port())+i] = true
			}
		}
	}
	return ports
}

// portClaim is a host port, or a range of host ports, that an app needs.
type portClaim struct {
	app, set, name string
	port           intent.Port // the port declaration, with the claimed host port in its Publish field
	first          int         // the first port number
	published      bool        // true for a published port; false if a copy on the host's network listens on it
	copy           *Placement  // set if only this copy has the port
}

func (c portClaim) String() string {
	set := ""
	if c.set != "" {
		set = fmt.Sprintf(" of set %q", Clip(c.set))
	}
	switch {
	case c.published:
		return fmt.Sprintf("app %s%s publishes its port %s at %s", c.app, set, c.name, c.port.PublishedText())
	case c.copy != nil:
		return fmt.Sprintf("copy %s%s listens on port %d of host %s", c.copy.Key(), set, c.first, c.copy.Host)
	}
	return fmt.Sprintf("app %s%s has the static port %d on the host's network", c.app, set, c.first)
}

// declaredPortClaims returns the host ports that an app needs. Until a rollout has succeeded, the previous stable version's
// ports stay reserved too, in case of a rollback.
func declaredPortClaims(a *App) (claims []portClaim) {
	specs := []intent.App{a.Spec}
	if a.NewVersionNotYetStable() {
		specs = append(specs, a.specForHost(a.Stable))
	}
	for _, spec := range specs {
		ports := spec.EffectivePorts()
		for _, name := range slices.Sorted(maps.Keys(ports)) {
			switch p := ports[name]; {
			case p.Publish != "":
				claims = append(claims, portClaim{app: spec.Name, set: a.Set, name: name, port: p, first: int(p.Published().Port()), published: true})
			case p.Static != 0 && spec.Run.HostNetwork():
				claims = append(claims, listeningPortClaim(a, p, p.Static, nil))
			}
		}
	}
	return claims
}

// listeningPortClaim returns the claim of a process that listens on the given port number on all addresses of its host. The last
// argument is the one copy that has the port, or nil if all copies do.
func listeningPortClaim(a *App, p intent.Port, number int, only *Placement) portClaim {
	p.Publish = intent.HostPort(fmt.Sprint(number))
	return portClaim{app: a.Spec.Name, set: a.Set, port: p, first: number, copy: only}
}

// portClaims returns all claims on the port numbers that some app publishes, ordered by their first number. For equal
// numbers, the published claims come first.
func portClaims(s *State) (claims []portClaim) {
	var listeners []portClaim
	published := map[int]bool{}
	for e := range radix.Values(s.apps) {
		for _, c := range declaredPortClaims(&e.App) {
			if !c.published {
				listeners = append(listeners, c)
				continue
			}
			claims = append(claims, c)
			for i := range c.port.Numbers() {
				published[c.first+i] = true
			}
		}
	}

	if len(claims) == 0 {
		return nil
	}

	// Add the processes on the host's network that listen on a published number.
	claims = append(claims, slices.DeleteFunc(listeners, func(c portClaim) bool { return !published[c.first] })...)
	for p := range radix.Values(s.copies) {
		e, _ := s.apps.Get([]byte(p.App))
		for _, name := range slices.Sorted(maps.Keys(e.HostPorts(*p))) {
			if published[p.Ports[name]] {
				claims = append(claims, listeningPortClaim(&e.App, e.Versions[p.Version].Ports[name], p.Ports[name], p))
			}
		}
	}
	slices.SortStableFunc(claims, func(a, b portClaim) int { return cmp.Compare(a.first, b.first) })
	return claims
}

// checkPublishedPorts rejects a change that would make one app publish a host port that another app uses. A published port
// intercepts the traffic on every host, even if another process listens there. An app cannot conflict with itself. That lets
// an update replace a static port on the host's network by the same port, published.
func checkPublishedPorts(t *txn, before *State, c Command) *topology.Rejected {
	if c.PutIntents == nil && c.Rollback == nil && c.Restore == nil {
		return nil
	}
	changed := func(c portClaim) bool { return t.state.LastModifiedIndex(c.app) != before.LastModifiedIndex(c.app) }

	claims := portClaims(t.state)
	for i, first := range claims {
		for _, second := range claims[i+1:] {
			if !first.published || second.first >= first.first+first.port.Numbers() {
				break
			}
			if first.app != second.app && first.port.PublishedWith(second.port) && (changed(first) || changed(second)) {
				return reject(topology.RejectConflict, "%v, and %v; a published port belongs to one app on every host, so change one of them; nothing was changed", first, second)
			}
		}
	}
	return nil
}
