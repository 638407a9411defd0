package kernel

import (
	"net/netip"
)

// This file keeps the names that earlier releases exported.

// Deprecated: Use RestrictForwarding.
func (b *Balancer) Confine(uplinks []string) { b.RestrictForwarding(uplinks) }

// Deprecated: Use SetFallbackDNSServer.
func (b *Balancer) SetFallback(server netip.Addr) { b.SetFallbackDNSServer(server) }

// Deprecated: Use CheckNoNetworkOverlap.
func CheckFree(serviceRange netip.Prefix, ignoredAddr netip.Addr) error {
	return CheckNoNetworkOverlap(serviceRange, ignoredAddr)
}

// Deprecated: Use ResetBrokenConnections.
func Prompt(serviceRange netip.Prefix) error { return ResetBrokenConnections(serviceRange) }
