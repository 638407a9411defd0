package topology

import (
	"fmt"
	"maps"
	"slices"

	"github.com/ganglion-mesh/ganglion/intent"
)

// PublishedPorts returns the ports of the hosts that apps publish; nil if there is none.
func (s *State) PublishedPorts() (ports map[int]bool) {
	for x := range values(s.services) {
		for _, p := range x.Ports {
			if !p.Publish.IsValid() {
				continue
			}
			if ports == nil {
				ports = map[int]bool{}
			}
			ports[int(p.Publish.Port())] = true
		}
	}
	return ports
}

// portClaim is a port of the hosts that an app needs.
type portClaim struct {
	app, name string
	port      intent.Port // Publish holds the claimed port
	published bool        // else a copy on the host's network listens there
	copy      *Placement  // set if only this copy has the port
}

func (c portClaim) String() string {
	switch {
	case c.published:
		return fmt.Sprintf("app %s publishes its port %s at %s", c.app, c.name, c.port.Publish)
	case c.copy != nil:
		return fmt.Sprintf("copy %s listens on port %s of host %s", c.copy.Key(), c.port.Publish, c.copy.Host)
	}
	return fmt.Sprintf("app %s has the static port %s on the host's network", c.app, c.port.Publish)
}

// declaredClaims returns the claims of an app's declaration, and of the version to which a failed
// update would return.
func declaredClaims(a *App) (claims []portClaim) {
	specs := []intent.App{a.Spec}
	if a.OnTrial() {
		specs = append(specs, a.assigned(a.Stable))
	}
	for _, spec := range specs {
		for _, name := range sortedKeys(spec.Ports) {
			switch p := spec.Ports[name]; {
			case p.Publish != "":
				claims = append(claims, portClaim{app: spec.Name, name: name, port: p, published: true})
			case p.Static != 0 && spec.Run.HostNetwork():
				claims = append(claims, portClaim{app: spec.Name, name: name, port: listening(p, p.Static)})
			}
		}
	}
	return claims
}

// listening returns the claim of a port that listens at a number on all addresses.
func listening(p intent.Port, number int) intent.Port {
	p.Publish = intent.HostPort(fmt.Sprint(number))
	return p
}

// portClaims returns the claims on the numbers that some app publishes, by number. The published
// ones come first.
func portClaims(s *State) map[uint16][]portClaim {
	claims := map[uint16][]portClaim{}
	var listeners []portClaim
	for e := range values(s.apps) {
		for _, c := range declaredClaims(&e.App) {
			if n := c.port.Published().Port(); c.published {
				claims[n] = append(claims[n], c)
			} else {
				listeners = append(listeners, c)
			}
		}
	}
	if len(claims) == 0 {
		return nil
	}
	for p := range values(s.copies) {
		e, _ := s.apps.Get([]byte(p.App))
		for _, name := range sortedKeys(e.HostPorts(*p)) {
			if len(claims[uint16(p.Ports[name])]) > 0 {
				listeners = append(listeners, portClaim{app: p.App, name: name, port: listening(e.Versions[p.Version].Ports[name], p.Ports[name]), copy: p})
			}
		}
	}
	for _, c := range listeners {
		if n := c.port.Published().Port(); len(claims[n]) > 0 {
			claims[n] = append(claims[n], c)
		}
	}
	return claims
}

// checkPublished rejects a user's command that gives a published port to a second app. A published
// port takes the packets on every host, whoever listens there. An app may publish its own static
// port, because that is how it changes to its own network.
func checkPublished(t *txn, before *State, c Command) *Rejected {
	if c.PutIntents == nil && c.Rollback == nil && c.Restore == nil {
		return nil
	}
	changed := func(c portClaim) bool { return t.state.ModifiedOf(c.app) != before.ModifiedOf(c.app) }
	claims := portClaims(t.state)
	for _, number := range slices.Sorted(maps.Keys(claims)) {
		for i, first := range claims[number] {
			for _, second := range claims[number][i+1:] {
				if first.published && first.app != second.app && first.port.PublishedWith(second.port) && (changed(first) || changed(second)) {
					return reject(RejectConflict, "%v, and %v; a published port belongs to one app on every host, so change one of them; nothing was changed", first, second)
				}
			}
		}
	}
	return nil
}
