package resolver

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/names"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// Sets holds the names by which the apps of each network find each other. It is not modified once it
// is made. The zero Sets is empty.
type Sets struct {
	zone    string
	gateway netip.Addr
	apps    map[string]member
	bare    map[names.NetworkID]map[string][]bearer // by the name in lower case
}

type member struct {
	names.Reach
	addr  netip.Addr         // not valid: the app has no service address
	peers map[int]netip.Addr // of its copies, by number
}

// bearer is an app that has a bare name.
type bearer struct {
	app, name string // name is spelled as it was declared
	rank      int    // of the kind of name; the lowest wins
}

// bareNames returns the names of an app in one of its networks, the strongest first.
func bareNames(app string, r names.Reach, network string) []bearer {
	list := []bearer{{app, cmp.Or(r.Service, app), 0}, {app, app, 1}}
	for _, alias := range r.Networks[network].Aliases {
		list = append(list, bearer{app, alias, 2})
	}
	return list
}

// NewSets returns the names of a table, with the addresses of its view.
func NewSets(zone string, t names.Table, v names.View) Sets {
	s := Sets{zone: zone, gateway: v.Self.Gateway(), apps: make(map[string]member, len(t.Apps)), bare: map[names.NetworkID]map[string][]bearer{}}
	for app, a := range t.Apps {
		service, served := v.Service(app)
		if s.apps[app] = (member{a.Reach, service.Addr, maps.Collect(v.Peers(app))}); !served || service.IsPeer() {
			continue
		}
		for _, id := range a.Joined() {
			if s.bare[id] == nil {
				s.bare[id] = map[string][]bearer{}
			}
			for _, b := range bareNames(app, a.Reach, id.Name) {
				if name := strings.ToLower(b.name); name != "localhost" && !strings.HasSuffix("."+name, "."+zone) {
					s.bare[id][name] = append(s.bare[id][name], b)
				}
			}
		}
	}
	return s
}

// Equal reports whether s and o give the same names.
func (s Sets) Equal(o Sets) bool {
	return s.gateway == o.gateway && maps.EqualFunc(s.apps, o.apps, func(a, b member) bool {
		return a.addr == b.addr && maps.Equal(a.peers, b.peers) && a.Equal(b.Reach)
	})
}

// find returns the app that a bare name in lower case stands for in the copies of an app. Among
// several, an app of the asker's set wins, then the stronger kind of name, and then the asker.
func (s Sets) find(app, name string) (bearer, bool) {
	asker, known := s.apps[app]
	var found []bearer
	for _, id := range asker.Joined() {
		found = append(found, s.bare[id][name]...)
	}
	if !known || len(found) == 0 {
		return bearer{}, false
	}
	rank := func(b bearer) int {
		n := 2 * b.rank
		if b.app != app {
			n++
		}
		if s.apps[b.app].Set != asker.Set {
			n += 8
		}
		return n
	}
	return slices.MinFunc(found, func(a, b bearer) int { return cmp.Or(rank(a)-rank(b), cmp.Compare(a.app, b.app)) }), true
}

// addrOf returns the address of a bare name in the copies of an app. It is the zero Addr for the
// copy's own address: as under Docker, a service may bind to its name, and reach it before it is ready.
// A client is a one-off command, which finds the copies of its app by that name.
func (s Sets) addrOf(app string, client bool, b bearer) netip.Addr {
	if b.app == app && !client && s.apps[app].Service != "" {
		return netip.Addr{}
	}
	return s.apps[b.app].addr
}

// findPeer returns the address of N.copies.NAME, with a bare name in lower case.
func (s Sets) findPeer(app, name string) (netip.Addr, bool) {
	if _, bare, ok := strings.Cut(name, "."+labelCopies+"."); ok {
		b, _ := s.find(app, bare)
		for n, addr := range s.apps[b.app].peers {
			if topology.PeerName(n, bare) == name {
				return addr, true
			}
		}
	}
	return netip.Addr{}, false
}

// Neighbours returns the names for the hosts file of an app's copies: the bare and full names of
// the apps in its networks, and the full names of the apps that it refers to. The zero Addr stands
// for the copy's own address.
func (s Sets) Neighbours(app string, client bool) map[string]netip.Addr {
	asker, known := s.apps[app]
	if !known {
		return nil
	}
	addrs := map[string]netip.Addr{}
	add := func(name, of string, addr netip.Addr) {
		addrs[name] = addr
		for n, peer := range s.apps[of].peers {
			addrs[topology.PeerName(n, name)] = peer
		}
	}
	for _, id := range asker.Joined() {
		for name, bearers := range s.bare[id] {
			b, _ := s.find(app, name)
			add(b.name, b.app, s.addrOf(app, client, b))
			for _, other := range bearers {
				add(other.app+"."+s.zone, other.app, s.apps[other.app].addr)
			}
		}
	}
	for _, other := range asker.Refers {
		if addr := s.apps[other].addr; addr.IsValid() {
			add(other+"."+s.zone, other, addr)
		}
	}
	for name, to := range asker.Hosts {
		if b, ok := s.find(app, strings.ToLower(name)); ok {
			delete(addrs, b.name)
		}
		addr, _ := netip.ParseAddr(to) // fails for intent.HostGateway alone
		addrs[name] = cmp.Or(addr, s.gateway)
	}
	return addrs
}

// servers returns the name servers that an app has declared.
func (m member) servers() (list []netip.AddrPort) {
	for _, text := range m.DNS {
		if addr, err := netip.ParseAddr(text); err == nil {
			list = append(list, netip.AddrPortFrom(addr.Unmap(), 53))
		}
	}
	return list
}
