package natsserver

import (
	"context"
	"net"

	"github.com/ganglion-mesh/ganglion/events"
)

// This file keeps the names that earlier releases exported.

// Deprecated: Use Manager.
type Slot = Manager

// Deprecated: Use DisconnectRemovedHosts.
func (mgr *Manager) HostsRemoved() { mgr.DisconnectRemovedHosts() }

// Deprecated: Use EmbeddedServer.
func (mgr *Manager) Local() events.InProcess { return mgr.EmbeddedServer() }

// Deprecated: Use IsCurrentOrRecentVoter.
func (mgr *Manager) MayLead(host string, from net.Addr) bool {
	return mgr.IsCurrentOrRecentVoter(host, from)
}

// Deprecated: Use RefreshWorkerPermissions.
func (mgr *Manager) SensesChanged() { mgr.RefreshWorkerPermissions() }

// Deprecated: Use RelayRemoteClients.
func (mgr *Manager) ServeMesh(ctx context.Context, l net.Listener) error {
	return mgr.RelayRemoteClients(ctx, l)
}

// Deprecated: Use RestrictToJetStreamServers.
func (mgr *Manager) StreamUpstream(upstream events.Upstream) events.Upstream {
	return mgr.RestrictToJetStreamServers(upstream)
}
