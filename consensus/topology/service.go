package topology

import (
	"net/netip"

	"github.com/ganglion-mesh/ganglion/intent"
)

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
