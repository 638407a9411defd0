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

// Sets holds the DNS names by which the apps in each app network find each other. It is immutable. The zero Sets is empty.
type Sets struct {
	zone    string
	gateway netip.Addr
	apps    map[string]appEntry
	owners  map[names.NetworkID]map[string][]nameOwner // the apps that claim each lower-case short name, per network
}

type appEntry struct {
	names.Reach
	addr  netip.Addr         // service address; invalid if the app has none
	peers map[int]netip.Addr // fixed addresses of its copies (peers = true), by copy number
}

// nameOwner is an app that answers to a short name such as "db".
type nameOwner struct {
	app, name string // the app, and the short name in its original letter case
	rank      int    // 0 for a Compose service name, 1 for an app name, 2 for an alias; the lowest wins
}

// shortNames returns the short names of an app in one of its networks, in the order of precedence.
func shortNames(app string, r names.Reach, network string) []nameOwner {
	list := []nameOwner{{app, cmp.Or(r.Service, app), 0}, {app, app, 1}}
	for _, alias := range r.Networks[network].Aliases {
		list = append(list, nameOwner{app, alias, 2})
	}
	return list
}

// NewSets builds the index of DNS names for all app networks. The table supplies each app's networks and aliases, and the
// view supplies the IP addresses.
func NewSets(zone string, t names.Table, v names.View) Sets {
	s := Sets{zone: zone, gateway: v.Self.Gateway(), apps: make(map[string]appEntry, len(t.Apps)), owners: map[names.NetworkID]map[string][]nameOwner{}}
	for app, a := range t.Apps {
		service, served := v.Service(app)
		if s.apps[app] = (appEntry{a.Reach, service.Addr, maps.Collect(v.Peers(app))}); !served || service.IsPeer() {
			continue
		}
		for _, id := range a.Joined() {
			if s.owners[id] == nil {
				s.owners[id] = map[string][]nameOwner{}
			}
			for _, b := range shortNames(app, a.Reach, id.Name) {
				if name := strings.ToLower(b.name); name != "localhost" && !strings.HasSuffix("."+name, "."+zone) {
					s.owners[id][name] = append(s.owners[id][name], b)
				}
			}
		}
	}
	return s
}

// Equal reports whether both indexes resolve every DNS name in the same way.
func (s Sets) Equal(o Sets) bool {
	return s.gateway == o.gateway && maps.EqualFunc(s.apps, o.apps, func(a, b appEntry) bool {
		return a.addr == b.addr && maps.Equal(a.peers, b.peers) && a.Equal(b.Reach)
	})
}

// resolveShortName finds the app behind a lower-case short name such as "db", searching the networks of the asking app. If
// several apps match, those in the asker's project win. Next, service names beat app names, which beat aliases. On a tie the
// asking app itself wins.
func (s Sets) resolveShortName(app, name string) (nameOwner, bool) {
	asker, known := s.apps[app]
	var found []nameOwner
	for _, id := range asker.Joined() {
		found = append(found, s.owners[id][name]...)
	}
	if !known || len(found) == 0 {
		return nameOwner{}, false
	}

	rank := func(b nameOwner) int {
		n := 2 * b.rank
		if b.app != app {
			n++
		}
		if s.apps[b.app].Set != asker.Set {
			n += 8
		}
		return n
	}
	return slices.MinFunc(found, func(a, b nameOwner) int { return cmp.Or(rank(a)-rank(b), cmp.Compare(a.app, b.app)) }), true
}

// shortNameAddr returns the IP address for a short name, which is normally the matched app's service address. If a Compose
// service looks up its own name, the result is the zero Addr, meaning "the asking copy's own address". As under Docker, the
// service can then bind to its name and reach itself before it is ready. This exception does not apply to one-off commands.
func (s Sets) shortNameAddr(app string, client bool, b nameOwner) netip.Addr {
	if b.app == app && !client && s.apps[app].Service != "" {
		return netip.Addr{}
	}
	return s.apps[b.app].addr
}

// findPeer resolves a lower-case name of the form N.copies.SHORTNAME to the fixed address of that copy, as seen by app.
func (s Sets) findPeer(app, name string) (netip.Addr, bool) {
	if _, bare, ok := strings.Cut(name, "."+labelCopies+"."); ok {
		b, _ := s.resolveShortName(app, bare)
		for n, addr := range s.apps[b.app].peers {
			if topology.PeerName(n, bare) == name {
				return addr, true
			}
		}
	}
	return netip.Addr{}, false
}

// Neighbours returns the /etc/hosts entries for an app's copies. They hold the short and full names of the apps in its
// networks, and the full names of the apps that its spec references. The zero Addr stands for the copy's own address.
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
		for name, bearers := range s.owners[id] {
			b, _ := s.resolveShortName(app, name)
			add(b.name, b.app, s.shortNameAddr(app, client, b))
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

	// Custom /etc/hosts entries in the app's spec override the generated ones.
	for name, to := range asker.Hosts {
		if b, ok := s.resolveShortName(app, strings.ToLower(name)); ok {
			delete(addrs, b.name)
		}
		addr, _ := netip.ParseAddr(to) // only intent.HostGateway fails to parse, and it stands for the gateway
		addrs[name] = cmp.Or(addr, s.gateway)
	}
	return addrs
}

// declaredServers returns the name servers that an app has declared.
func (m appEntry) declaredServers() (list []netip.AddrPort) {
	for _, text := range m.DNS {
		if addr, err := netip.ParseAddr(text); err == nil {
			list = append(list, netip.AddrPortFrom(addr.Unmap(), 53))
		}
	}
	return list
}
