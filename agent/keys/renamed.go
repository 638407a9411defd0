package keys

import (
	"context"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/gossip"
)

// This file keeps the names that earlier releases exported.

// Deprecated: Use AdvanceKeyRotation.
func Advance(ctx context.Context, node *consensus.Node, pool *gossip.Pool, reports HostReports) error {
	return AdvanceKeyRotation(ctx, node, pool, reports)
}

// Deprecated: Use CheckHostsSupportRotation.
func CheckReleases(st api.KeyStatus) error { return CheckHostsSupportRotation(st) }

// Deprecated: Use Manager.
type Keeper = Manager

// Deprecated: Use HandleReportAck.
func (mgr *Manager) Acknowledged(ack api.ReportAck) { mgr.HandleReportAck(ack) }

// Deprecated: Use WatchForQuorumRecovery.
func (mgr *Manager) WatchRecoveries(ctx context.Context) error {
	return mgr.WatchForQuorumRecovery(ctx)
}

// Deprecated: Use CertificateLifetime.
func LifeIn(state *topology.State, configured time.Duration) time.Duration {
	return CertificateLifetime(state, configured)
}

// Deprecated: Use HostReports.
type Reports = HostReports
