package resolver

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/wire/names"
)

// AppNameIndex holds the DNS names by which the apps in each app network find each other. It is immutable. The zero AppNameIndex is empty.
type AppNameIndex struct {
	zone    string
	gateway netip.Addr
	apps    map[string]appEntry
	owners  map[names.NetworkID]map[string][]shortNameEntry // the apps that claim each lower-case short name, per network
}

type appEntry struct {
	names.Reach
	addr  netip.Addr         // service address; invalid if the app has none
	peers map[int]netip.Addr // fixed addresses of its copies (peers = true), by copy number
}

// shortNameEntry is an app that answers to a short name such as "db".
type shortNameEntry struct {
	app, name string // the app, and the short name in its original letter case
	rank      int    // 0 for a Compose service name, 1 for an app name, 2 for an alias; the lowest wins
}

// shortDNSNamesOf returns the short names of an app in one of its networks, in the order of precedence.
func shortDNSNamesOf(app string, networkConfig names.Reach, network string) []shortNameEntry {
	list := []shortNameEntry{{app, cmp.Or(networkConfig.Service, app), 0}, {app, app, 1}}
	for _, alias := range networkConfig.Networks[network].Aliases {
		list = append(list, shortNameEntry{app, alias, 2})
	}
	return list
}

// NewAppNameIndex builds the index of DNS names for all app networks. The table supplies each app's networks and aliases, and the
// view supplies the IP addresses.
func NewAppNameIndex(zone string, t names.Table, v names.View) AppNameIndex {
	s := AppNameIndex{
		zone: zone, gateway: v.Self.Gateway(), apps: make(map[string]appEntry, len(t.Apps)),
		owners: map[names.NetworkID]map[string][]shortNameEntry{},
	}
	for app, a := range t.Apps {
		service, served := v.Service(app)
		if s.apps[app] = (appEntry{a.Reach, service.Addr, maps.Collect(v.Peers(app))}); !served || service.IsPerCopyAddress() {
			continue
		}
		for _, id := range a.JoinedNetworks() {
			if s.owners[id] == nil {
				s.owners[id] = map[string][]shortNameEntry{}
			}
			for _, b := range shortDNSNamesOf(app, a.Reach, id.Name) {
				if name := strings.ToLower(b.name); name != "localhost" && !strings.HasSuffix("."+name, "."+zone) {
					s.owners[id][name] = append(s.owners[id][name], b)
				}
			}
		}
	}
	return s
}

// Equal reports whether both indexes resolve every DNS name in the same way.
func (i AppNameIndex) Equal(o AppNameIndex) bool {
	return i.gateway == o.gateway && maps.EqualFunc(i.apps, o.apps, func(a, b appEntry) bool {
		return a.addr == b.addr && maps.Equal(a.peers, b.peers) && a.Equal(b.Reach)
	})
}

// resolveShortName finds the app behind a lower-case short name such as "db", searching the networks of the asking app. If
// several apps match, those in the asker's project win. Next, service names beat app names, which beat aliases. On a tie the
// asking app itself wins.
func (i AppNameIndex) resolveShortName(askingApp, name string) (shortNameEntry, bool) {
	asker, known := i.apps[askingApp]
	var found []shortNameEntry
	for _, id := range asker.JoinedNetworks() {
		found = append(found, i.owners[id][name]...)
	}
	if !known || len(found) == 0 {
		return shortNameEntry{}, false
	}

	rank := func(b shortNameEntry) int {
		n := 2 * b.rank
		if b.app != askingApp {
			n++
		}
		if i.apps[b.app].Set != asker.Set {
			n += 8
		}
		return n
	}
	return slices.MinFunc(found, func(a, b shortNameEntry) int { return cmp.Or(rank(a)-rank(b), cmp.Compare(a.app, b.app)) }), true
}

// shortNameAddr returns the IP address for a short name, which is normally the matched app's service address. If a Compose
// service looks up its own name, the result is the zero Addr, meaning "the asking copy's own address". As under Docker, the
// service can then bind to its name and reach itself before it is ready. This exception does not apply to one-off commands.
func (i AppNameIndex) shortNameAddr(askingApp string, isOneOffCommand bool, match shortNameEntry) netip.Addr {
	if match.app == askingApp && !isOneOffCommand && i.apps[askingApp].Service != "" {
		return netip.Addr{}
	}
	return i.apps[match.app].addr
}

// findPeer resolves a lower-case name of the form N.copies.SHORTNAME to the fixed address of that copy, as seen by app.
func (i AppNameIndex) findPeer(app, name string) (netip.Addr, bool) {
	if _, bare, ok := strings.Cut(name, "."+labelCopies+"."); ok {
		b, _ := i.resolveShortName(app, bare)
		for n, addr := range i.apps[b.app].peers {
			if state.PeerName(n, bare) == name {
				return addr, true
			}
		}
	}
	return netip.Addr{}, false
}

// HostsFileEntries returns the /etc/hosts entries for an app's copies. They hold the short and full names of the apps in its
// networks, and the full names of the apps that its spec references. The zero Addr stands for the copy's own address.
func (i AppNameIndex) HostsFileEntries(app string, isOneOffCommand bool) map[string]netip.Addr {
	asker, known := i.apps[app]
	if !known {
		return nil
	}

	addrs := map[string]netip.Addr{}
	add := func(name, of string, addr netip.Addr) {
		addrs[name] = addr
		for n, peer := range i.apps[of].peers {
			addrs[state.PeerName(n, name)] = peer
		}
	}
	for _, id := range asker.JoinedNetworks() {
		for name, bearers := range i.owners[id] {
			b, _ := i.resolveShortName(app, name)
			add(b.name, b.app, i.shortNameAddr(app, isOneOffCommand, b))
			for _, other := range bearers {
				add(other.app+"."+i.zone, other.app, i.apps[other.app].addr)
			}
		}
	}

	for _, other := range asker.Refers {
		if addr := i.apps[other].addr; addr.IsValid() {
			add(other+"."+i.zone, other, addr)
		}
	}

	// Custom /etc/hosts entries in the app's spec override the generated ones.
	for name, to := range asker.Hosts {
		if b, ok := i.resolveShortName(app, strings.ToLower(name)); ok {
			delete(addrs, b.name)
		}
		addr, _ := netip.ParseAddr(to) // only intent.HostGateway fails to parse, and it stands for the gateway
		addrs[name] = cmp.Or(addr, i.gateway)
	}
	return addrs
}

// declaredServers returns the name servers that an app has declared.
func (e appEntry) declaredServers() (list []netip.AddrPort) {
	for _, text := range e.DNS {
		if addr, err := netip.ParseAddr(text); err == nil {
			list = append(list, netip.AddrPortFrom(addr.Unmap(), 53))
		}
	}
	return list
}
