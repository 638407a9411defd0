package api

import (
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/wire/names"
)

// The ways in which a host provides service addresses.
const (
	ServicesKernel  = "kernel"  // nftables balances connections to the service addresses
	ServicesForward = "forward" // copies reach services through a forwarding process on loopback
	ServicesOff     = "off"     // no service addresses, so the host gets no copies that depend on other apps
)

// Services is the answer of GET /v1/local/services: the service addresses as one host has them.
type Services struct {
	Host string `json:"host"`
	Mode string `json:"mode"`
	Why  string `json:"why,omitempty"` // why the host does not use nftables for service addresses
	Zone string `json:"zone"`          // DNS zone of the service names, such as main.internal
	// Names lists where the host publishes the DNS names of services: NamesHosts, NamesDNS or NamesResolved.
	Names []string `json:"names"`
	// Current is false until this run of the agent has received the names table from a leader.
	Current bool `json:"current"`
	names.View
}

// The values of Services.Names: the places where a host publishes the names of services.
const (
	NamesHosts    = "hosts"    // a block in /etc/hosts
	NamesDNS      = "dns"      // the agent's DNS server
	NamesResolved = "resolved" // systemd-resolved forwards queries to the agent's DNS server
)

// LinkNote returns a sentence on whether the overlay link encrypts traffic. link is "" if the mesh has not chosen one yet.
func LinkNote(link string) string {
	const traffic = `traffic of copies with network = "own" between hosts `
	switch link {
	case state.LinkWireGuard:
		return traffic + "is encrypted (link=wireguard)"
	case state.LinkVXLAN:
		return traffic + "is not encrypted (link=vxlan); if the kernels of all hosts have WireGuard, run: ganglion mesh set link=wireguard"
	}
	return traffic + "is encrypted only if the kernels of all hosts have WireGuard; to require that, run: ganglion mesh set link=wireguard"
}

// The outcomes of trying a port from another host.
const (
	ReachOpen     = "open"     // the connection was accepted
	ReachRefused  = "refused"  // nothing listens at the host's address, or a firewall rejects the connection
	ReachFiltered = "filtered" // a firewall drops the connection, or reports the host as unreachable
	ReachLoopback = "loopback" // the copy listens on loopback alone
	ReachUnknown  = "unknown"  // the port was not tried
)

// PortReach says whether a port of a copy answers other hosts.
type PortReach struct {
	Outcome string `json:"outcome"`
	From    string `json:"from,omitempty"` // the host that tested the connection to the port
	Why     string `json:"why,omitempty"`  // cause and remedy, unless the port is open
}
