package state

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// BuiltInPrivateRanges are the private addresses of every mesh: loopback, the ranges of RFC 1918, the shared address space
// that VPNs use, and the link-local and unique local addresses.
const BuiltInPrivateRanges intent.Clients = "127.0.0.0/8 10.0.0.0/8 172.16.0.0/12 192.168.0.0/16 100.64.0.0/10 169.254.0.0/16 ::1 fe80::/10 fc00::/7"

// NoPrivateRanges is the value of the setting private_ranges that adds no network.
const NoPrivateRanges = "none"

// maxPrivateRanges bounds the setting private_ranges. Each network costs a rule of nftables.
const maxPrivateRanges = 64

// checkPrivateRanges verifies the setting private_ranges: networks, separated by commas.
func checkPrivateRanges(setting string) error {
	if setting == "" || setting == NoPrivateRanges {
		return nil
	}
	if strings.Count(setting, ",") >= maxPrivateRanges {
		return fmt.Errorf("set private_ranges: at most %d networks are allowed; name larger ones", maxPrivateRanges)
	}
	for entry := range strings.SplitSeq(setting, ",") {
		if p, err := netip.ParsePrefix(entry); err != nil || p.Addr().Is4In6() {
			return fmt.Errorf("set private_ranges: %q is not a network; want networks such as 203.0.113.0/24,2001:db8::/32, or %s", Clip(entry), NoPrivateRanges)
		}
	}
	return nil
}

// PrivateRangesWith returns the private addresses of a mesh with the given setting private_ranges.
func PrivateRangesWith(setting string) intent.Clients {
	if setting == "" || setting == NoPrivateRanges {
		return BuiltInPrivateRanges
	}
	return BuiltInPrivateRanges + " " + intent.Clients(strings.ReplaceAll(setting, ",", " "))
}

// RestrictsPorts reports whether the mesh's level lets hosts restrict the clients of ports.
func (s *State) RestrictsPorts() bool { return s.level >= WriterLevel }

// KeptOpenOf returns the ports and routes of an app that admit every client only because they were declared below WriterLevel.
func (s *State) KeptOpenOf(a App) (open topology.KeptOpen) {
	if s.RestrictsPorts() {
		return a.KeptOpen
	}

	for _, name := range slices.Sorted(maps.Keys(a.Spec.ListenPorts())) {
		if a.Spec.Run.HostNetwork() && a.Spec.PortClients(name) != nil {
			open.Ports = append(open.Ports, name)
		}
	}
	for _, r := range a.Spec.Routes {
		if isPrivateByDefault(r) {
			open.Routes = append(open.Routes, r.String())
		}
	}
	return open
}

// LeavesMoreOpen reports whether declaring the apps would leave a further port or route open, because of the mesh's level.
func (s *State) LeavesMoreOpen(declared []intent.App) bool {
	return !s.RestrictsPorts() && slices.ContainsFunc(declared, func(spec intent.App) bool {
		stored, _ := s.App(spec.Name)
		stored.KeptOpen = s.KeptOpenOf(stored)
		return !sameEncoding(stored.keptOpenAfter(spec), s.KeptOpenOf(App{Spec: spec}))
	})
}

func isPrivateByDefault(r intent.Route) bool { return r.Clients == "" && r.Private() }

// keptOpenAfter returns App.KeptOpen for a new declaration. A port or route stays open until its clients change, or it is removed.
func (a App) keptOpenAfter(next intent.App) (open topology.KeptOpen) {
	for _, name := range a.KeptOpen.Ports {
		port, declared := next.Ports[name]
		if declared && port.Clients == "" && next.Run.HostNetwork() && slices.Equal(next.PortClients(name), a.Spec.PortClients(name)) {
			open.Ports = append(open.Ports, name)
		}
	}
	for _, r := range next.Routes {
		if isPrivateByDefault(r) && slices.Contains(a.KeptOpen.Routes, r.String()) {
			open.Routes = append(open.Routes, r.String())
		}
	}
	return open
}

// portClientsFor returns Assignment.PortClients for the copies that run spec, which is a version of the app.
func (a App) portClientsFor(spec intent.App) (byPort map[string][]intent.Clients) {
	if !spec.Run.HostNetwork() {
		return nil
	}
	for name := range spec.ListenPorts() { // order does not matter
		if lists := spec.PortClients(name); lists != nil && !slices.Contains(a.KeptOpen.Ports, name) {
			if byPort == nil {
				byPort = map[string][]intent.Clients{}
			}
			byPort[name] = lists
		}
	}
	return byPort
}

// routesToServe returns the routes with the networks that they admit written out, so that the ingress applies no default.
func (s *State) routesToServe() []AppRoute {
	routes, private := slices.Clone(s.routes), PrivateRangesWith(s.network.Private)
	for i := range routes {
		r := &routes[i]
		if isPrivateByDefault(r.Route) {
			if a, _ := s.App(r.App); !slices.Contains(s.KeptOpenOf(a).Routes, r.String()) {
				r.Clients = intent.ClientsPrivate
			}
		}
		if r.Clients != "" {
			r.Clients, r.Port, r.GuardedPort = r.Clients.WithPrivate(private), "", r.Port
		}
	}
	return routes
}
