package peerapi

import (
	"net/netip"

	"github.com/ganglion-mesh/ganglion/internal/wire/names"
	"github.com/ganglion-mesh/ganglion/internal/wire/reach"
)

// ServicesReport is the part of a Report that concerns service addresses.
type ServicesReport struct {
	Mode  string        `json:"mode"`
	Why   string        `json:"why,omitempty"` // why the host does not use nftables for service addresses
	Ready []names.Ready `json:"ready,omitempty"`
	Link  LinkReport    `json:"link,omitzero"`
	// Sources lists the addresses, other than the advertised one, from which the host connects to other hosts.
	Sources []netip.Addr `json:"sources,omitempty"`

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
