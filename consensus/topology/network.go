package topology

import (
	"net/netip"

	"github.com/ganglion-mesh/ganglion/intent"
)

// QuorumStatus describes how well a clustered app, one with peers and update.min_ready, would survive the loss of a host.
type QuorumStatus struct {
	MinReady int `json:"min_ready"`
	// Crowded and CrowdedHost point out a single point of failure: a host with so many of the app's copies that losing it
	// would break min_ready. They hold the names of one of those copies and of the host.
	Crowded     string `json:"crowded,omitempty"`
	CrowdedHost string `json:"crowded_host,omitempty"`
	// Spare suggests a host that can take one more copy without becoming a single point of failure. It is set only while a
	// copy is down, or while some host has too many copies.
	Spare string `json:"spare,omitempty"`
}

// HasQuorum reports whether the app has peers and at least update.min_ready ready copies.
func (st AppStatus) HasQuorum() bool { return st.Quorum != nil && st.Ready >= st.Quorum.MinReady }

// ServicePort maps a port number at the service address to a named port of the copies.
type ServicePort struct {
	Name     string `json:"name"`
	Number   int    `json:"number"`
	Protocol string `json:"protocol,omitempty"` // the transport protocol, as declared in intent.Port
	Former   bool   `json:"former,omitempty"`   // whether this is an obsolete entry, kept for clients that still use it

	Publish netip.AddrPort `json:"publish,omitzero"` // the host address and port at which the port is published, if any
	Count   int            `json:"count,omitempty"`  // number of consecutive ports that are published; see intent.Port.Count
	Local   bool           `json:"local,omitempty"`  // whether only hosts that run a copy answer on the published port

	Selected bool `json:"selected,omitempty"` // whether only copies that pass a role check, such as a primary, get the traffic
}

// Port returns the service port in the form of a declaration.
func (p ServicePort) Port() intent.Port {
	return intent.Port{Service: p.Number, Protocol: p.Protocol, Publish: intent.HostPortOf(p.Publish), Count: p.Count, Local: p.Local}
}

// PeerStatus is the name and address of one copy of an app with intent.Port.Peers.
type PeerStatus struct {
	Name  string         `json:"name"` // the copy's DNS name, such as 0.copies.db.main.internal
	Addr  string         `json:"addr"` // Addr and Addr6 are the copy's own IPv4 and IPv6 service addresses
	Addr6 string         `json:"addr6"`
	Ports map[string]int `json:"ports"`
}
