package resolver

import (
	"maps"
	"net/netip"
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/names"
)

// Sets holds the names by which the apps of each set find each other. It is not modified once it is
// made. The zero Sets is empty.
type Sets struct {
	zone string
	apps map[string]member
	bare map[string]map[string]string // by set and bare name: the app
}

type member struct {
	set    string
	addr   netip.Addr // not valid: the app has no service address
	refers []string
}

// bareName returns the name of an app within its set.
func bareName(app string, _ names.App) string { return app }

// NewSets returns the sets of a table, with the addresses of its view.
func NewSets(zone string, t names.Table, v names.View) Sets {
	s := Sets{zone: zone, apps: make(map[string]member, len(t.Apps)), bare: map[string]map[string]string{}}
	for app, a := range t.Apps {
		service, served := v.Service(app)
		s.apps[app] = member{a.Set, service.Addr, a.Refers}
		if s.bare[a.Set] == nil {
			s.bare[a.Set] = map[string]string{}
		}
		if served {
			s.bare[a.Set][bareName(app, a)] = app
		}
	}
	return s
}

// Equal reports whether s and o give the same names.
func (s Sets) Equal(o Sets) bool {
	return maps.EqualFunc(s.bare, o.bare, maps.Equal) && maps.EqualFunc(s.apps, o.apps, func(a, b member) bool {
		return a.set == b.set && a.addr == b.addr && slices.Equal(a.refers, b.refers)
	})
}

// find returns the service address that a bare name has for the copies of an app.
func (s Sets) find(app, name string) (netip.Addr, bool) {
	asker, known := s.apps[app]
	found, ok := s.bare[asker.set][name]
	return s.apps[found].addr, known && ok
}

// Neighbours returns the names for the hosts file of an app's copies: the bare and full names of
// its set, and the full names of the apps that it refers to.
func (s Sets) Neighbours(app string) map[string]netip.Addr {
	asker, known := s.apps[app]
	if !known {
		return nil
	}
	addrs := map[string]netip.Addr{}
	for name, other := range s.bare[asker.set] {
		addrs[name], addrs[other+"."+s.zone] = s.apps[other].addr, s.apps[other].addr
	}
	for _, other := range asker.refers {
		if addr := s.apps[other].addr; addr.IsValid() {
			addrs[other+"."+s.zone] = addr
		}
	}
	delete(addrs, "localhost") // an app may have that name
	return addrs
}
