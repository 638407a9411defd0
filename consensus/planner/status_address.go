package planner

import (
	"net/netip"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// SetHostAddr records the address of the copy's host.
func SetHostAddr(c *topology.CopyStatus, addr string) {
	if c.Network == "" {
		c.Addr = addr
	} else {
		c.HostAddr = addr
	}
}

// SetOwnAddr records the address of a copy with a network of its own, if it is valid.
func SetOwnAddr(c *topology.CopyStatus, addr netip.Addr) {
	if addr.IsValid() {
		c.Network, c.Addr = intent.NetworkOwn, addr.String()
	}
}
