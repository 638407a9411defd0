package intent

import (
	"net/netip"

	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// Address parses the target of a claim action: an additional IP address for a host, with its prefix length, as in
// 10.0.0.10/24.
func (a Action) Address() (netip.Prefix, error) { return syntax.ParseAddress(a.Target) }
