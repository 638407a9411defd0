package network

import (
	"maps"
	"net/netip"
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/copies"
	"github.com/ganglion-mesh/ganglion/internal/network/kernel"
	"github.com/ganglion-mesh/ganglion/internal/wire/names"
)

// restrictedPorts returns the ports of this host that admit only some clients. A port keeps its earlier restriction while a
// copy that has lost its assignment still runs on it.
func restrictedPorts(assigned []state.Assignment, running []copies.CopyReport, earlier map[names.HostPort][]intent.Clients) map[names.HostPort][]intent.Clients {
	ports := map[names.HostPort][]intent.Clients{}
	restrict := func(port names.HostPort, lists []intent.Clients) {
		if delete(ports, port); lists != nil {
			ports[port] = lists
		}
	}

	for _, c := range running {
		for name, number := range c.Ports {
			for _, port := range portsAt(number, c.Declared[name]) {
				if c.Pid > 0 && !c.Addr.IsValid() {
					restrict(port, earlier[port])
				}
			}
		}
	}
	for _, a := range assigned {
		for name, number := range a.Placement.Ports {
			for _, port := range portsAt(number, a.Spec.Ports[name]) {
				if a.Spec.Run.HostNetwork() && !a.Placement.Stopped {
					restrict(port, a.PortClients[name])
				}
			}
		}
	}
	return ports
}

func portsAt(number int, declared intent.Port) (ports []names.HostPort) {
	port := names.HostPort{Number: uint16(number)} //nolint:gosec // a port
	if declared.TCP() {
		ports = append(ports, port)
	}
	if port.UDP = true; declared.UDP() {
		ports = append(ports, port)
	}
	return ports
}

// unrestrictedPortsWarning returns a warning if this host cannot restrict its ports, and clients that they should not admit
// may reach its address.
func (s *servicesSnapshot) unrestrictedPortsWarning() string {
	if s.mode == api.ServicesKernel || s.observer.Addr.IsLoopback() {
		return ""
	}
	isPublic := !names.InAny(s.view.Access.Private(), s.observer.Addr)
	for _, lists := range s.view.Access.Ports {
		if isPublic || !slices.Equal(lists, []intent.Clients{intent.ClientsPrivate}) {
			return "the ports of its copies admit every client, because it does not use nftables (" + s.modeReason + "); fix that, or close them in a firewall"
		}
	}
	return ""
}

// otherSources returns the addresses, apart from the advertised one, from which this host connects to the listed members. It
// asks for the routes to a few of them.
func otherSources(members *names.Members, self names.LocalHostState) (sources []netip.Addr) {
	if members == nil {
		return nil
	}
	hosts := slices.DeleteFunc(slices.Sorted(maps.Keys(members.Addrs)), func(host string) bool { return host == self.Name })
	for _, host := range hosts[:min(len(hosts), names.MaxSources)] {
		if source := kernel.SourceTo(members.Addrs[host][0]); source.IsGlobalUnicast() && source != self.Addr && !slices.Contains(sources, source) {
			sources = append(sources, source)
		}
	}
	return sources
}
