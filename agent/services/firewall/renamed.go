package firewall

import (
	"context"

	"github.com/ganglion-mesh/ganglion/agent/names"
)

// This file keeps the names that earlier releases exported.

// Deprecated: Use AllowTraffic.
func (h Host) Open(ctx context.Context, traffic RequiredTraffic) (Result, error) {
	return h.AllowTraffic(ctx, traffic)
}

// Deprecated: Use RemoveAgentRules.
func (h Host) Remove(ctx context.Context) error { return h.RemoveAgentRules(ctx) }

// Deprecated: Use HashLegacyIPTablesRules.
func LegacyDigest() uint64 { return HashLegacyIPTablesRules() }

// Deprecated: Use RequiredTraffic.
type Need = RequiredTraffic

// Deprecated: Use RequiredTrafficFor.
func NeedOf(n *names.Network, host string) RequiredTraffic { return RequiredTrafficFor(n, host) }
