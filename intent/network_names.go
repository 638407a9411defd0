package intent

import (
	"maps"
	"net/netip"
	"slices"

	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// Limits of the networks and names of an app.
const (
	maxNetworkName = 253 // the length limit of a DNS name
)

// networkNameForm is the form of Compose's names of services and networks.
var networkNameForm = lazyregexp.New(`^[A-Za-z0-9_.-]+$`)

// Internal reports whether an app with these networks cannot connect outside of them.
func Internal(networks map[string]Network) bool {
	return len(networks) > 0 && !slices.ContainsFunc(slices.Collect(maps.Values(networks)), func(n Network) bool { return !n.Internal })
}

// checkNetworkName validates the name of a service, a network or a host.
func (f field) checkNetworkName(name string) {
	switch {
	case len(name) > maxNetworkName:
		f.fail("the name %s has %d characters; at most %d are allowed", syntax.Quote(name), len(name), maxNetworkName)
	case !networkNameForm().MatchString(name):
		f.fail("%s is not a name; use letters, digits, '-', '_' and '.'", syntax.Quote(name))
	}
}

// requireOwnNetwork records a problem with the named setting unless the app has a network namespace of its own.
func (f field) requireOwnNetwork(r Run, setting string) {
	switch other := r.NetworkApp(); {
	case r.OwnNetwork():
	case other != "":
		f.fail("the copies use the network of app %s; declare %s there", syntax.Quote(other), setting)
	default:
		f.fail("%s is for an image with network = %q; add that to run, or remove this", setting, NetworkOwn)
	}
}

// checkDNSSettings validates the app's DNS settings: its service name, networks, aliases, extra hosts and DNS servers.
func (a App) checkDNSSettings(f field) {
	if a.Service != "" {
		f.at("service").checkNetworkName(a.Service)
	}
	a.checkNetworks(f.at("networks"))
	a.Run.checkExtraHosts(f.at("run.extra_hosts"))
	a.Run.checkDNS(f.at("run.dns"))
}

func (a App) checkNetworks(f field) {
	if len(a.Networks) > maxNetworks {
		f.fail("%d networks; at most %d are allowed", len(a.Networks), maxNetworks)
		return
	}
	for _, name := range sortedKeys(a.Networks) {
		at, aliases := f.key(name), a.Networks[name].Aliases
		at.checkNetworkName(name)
		at.requireOwnNetwork(a.Run, "a network block")
		if len(aliases) > maxAliases {
			at.at("aliases").fail("%d aliases; at most %d are allowed", len(aliases), maxAliases)
			continue
		}
		for i, alias := range aliases {
			at.at("aliases").item(i).checkNetworkName(alias)
		}
	}
}

func (r Run) checkExtraHosts(f field) {
	switch n := len(r.ExtraHosts); {
	case n > maxExtraHosts:
		f.fail("%d names; at most %d are allowed", n, maxExtraHosts)
		return
	case n > 0 && r.Image == "":
		f.fail("run.extra_hosts is for an app with run.image; this program reads the host's /etc/hosts")
	}
	for _, name := range sortedKeys(r.ExtraHosts) {
		f.key(name).checkNetworkName(name)
		if to := r.ExtraHosts[name]; to != HostGateway && !parseAddrWithoutZone(to).IsValid() {
			f.key(name).fail("%s is not an IP address; write one as in \"10.0.0.5\", or %q for the copy's host", syntax.Quote(to), HostGateway)
		}
	}
}

func (r Run) checkDNS(f field) {
	if len(r.DNS) > maxDNS {
		f.fail("%d servers; at most %d are allowed", len(r.DNS), maxDNS)
		return
	}
	if len(r.DNS) > 0 {
		f.requireOwnNetwork(r, "run.dns")
	}
	for i, server := range r.DNS {
		switch addr := parseAddrWithoutZone(server).Unmap(); {
		case !addr.IsValid() || addr.IsMulticast():
			f.item(i).fail("%s is not the IP address of a server; write one without a port, as in \"10.0.0.53\"", syntax.Quote(server))
		case addr == netip.AddrFrom4([4]byte{127, 0, 0, 11}):
			f.item(i).fail("%s is the copy's own resolver, which asks these servers; remove it", addr)
		}
	}
}

// parseAddrWithoutZone parses an IP address without a zone. The result is not valid for any other text.
func parseAddrWithoutZone(text string) netip.Addr {
	if addr, _ := netip.ParseAddr(text); addr.Zone() == "" {
		return addr
	}
	return netip.Addr{}
}
