package api

import (
	"net/netip"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/wire/names"
	"github.com/ganglion-mesh/ganglion/internal/wire/reach"
)

// The ways in which a host provides service addresses.
const (
	ServicesKernel  = "kernel"  // nftables balances connections to the service addresses
	ServicesForward = "forward" // copies reach services through a forwarding process on loopback
	ServicesOff     = "off"     // no service addresses, so the host gets no copies that depend on other apps
)

// ServicesReport is the part of a Report that concerns service addresses.
type ServicesReport struct {
	Mode  string        `json:"mode"`
	Why   string        `json:"why,omitempty"` // why the host does not use nftables for service addresses
	Ready []names.Ready `json:"ready,omitempty"`
	Link  LinkReport    `json:"link,omitzero"`

	Paths     []reach.PathReport `json:"paths,omitempty"`     // the network paths to other hosts; empty if all work
	Unreached []string           `json:"unreached,omitempty"` // apps whose ready copies are all unreachable from this host
}

// LinkReport is the state of the overlay network on one host. It is zero unless the host provides service addresses with
// nftables (ServicesKernel).
type LinkReport struct {
	// Idle is true if the leader has not configured an overlay network yet. The host has then run only preliminary checks,
	// so setting up the network may still fail even if no error is reported.
	Idle      bool   `json:"idle,omitempty"`
	Kernel    bool   `json:"kernel,omitempty"`    // the host has set up the overlay network in its kernel, or has tried to
	WireGuard bool   `json:"wireguard,omitempty"` // its kernel has WireGuard
	Key       string `json:"key,omitempty"`       // its public WireGuard key
	Why       string `json:"why,omitempty"`       // why it cannot give copies a network of their own
}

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

// MaxTried bounds the ports of one TryRequest.
const MaxTried = 256

// TryRequest is the body of POST /v1/try. A host asks another to test connections to the asking host's TCP ports. The
// answer is a list with one outcome for each port.
type TryRequest struct {
	Ports []int `json:"ports"`
}

// TryLinkRequest is the body of POST /v1/try/link. A host asks another to send it test datagrams, both to the UDP port
// of the overlay link and through the link.
type TryLinkRequest struct {
	Nonce  uint32 `json:"nonce"`            // identifying value at the start of each test datagram
	Ladder bool   `json:"ladder,omitempty"` // send datagrams of many sizes, not only a small and a full one
}

// TryLinkResponse is the answer to a TryLinkRequest.
type TryLinkResponse struct {
	MTU    int        `json:"mtu"`    // size of the largest test datagrams that were sent
	Caller netip.Addr `json:"caller"` // the source of the request, as the answering host sees it
}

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

// LinkWarnings returns the text of LinkNote as a warning if the given apps may send unencrypted traffic between hosts.
func LinkWarnings(in intent.Intents, st *state.State) []string {
	usesOwnNetwork := slices.ContainsFunc(in.Apps, func(a intent.App) bool { return a.Run.OwnNetwork() })
	if link := st.Network().Link; usesOwnNetwork && link != state.LinkWireGuard && len(st.Hosts()) > 1 {
		return []string{LinkNote(link)}
	}
	return nil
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

// LoopbackRemedy explains a port that listens on a loopback address alone.
func LoopbackRemedy(addr netip.Addr) string {
	return "it listens on " + addr.String() + " alone, so other hosts cannot reach it; make it listen on 0.0.0.0 or ${host.addr}"
}

// LoopbackRemedyOf returns the remedy for a port that listens only on loopback. It differs for a copy with a network
// of its own, which cannot listen on its host's address.
func LoopbackRemedyOf(l names.Listening, port string) string {
	if l.Own.IsValid() {
		return "it listens on " + l.Loopback[port].String() + " alone, in its own network, so nothing else can reach it; make it listen on 0.0.0.0"
	}
	return LoopbackRemedy(l.Loopback[port])
}
