package link

import (
	"net/netip"

	"github.com/ganglion-mesh/ganglion/agent/names"
)

// This file keeps the names that earlier releases exported.

// Deprecated: Use ProbeResult.
type Arrived = ProbeResult

// Deprecated: Use CheckNoNetworkOverlap.
func CheckFree(n *names.Network) error { return CheckNoNetworkOverlap(n) }

// Deprecated: Use SendProbePackets.
func Send(from netip.Addr, peer names.Peer, port int, nonce uint32, varySizes bool) (mtu int, err error) {
	return SendProbePackets(from, peer, port, nonce, varySizes)
}
