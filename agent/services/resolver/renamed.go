package resolver

import (
	"context"
	"net/netip"

	"github.com/ganglion-mesh/ganglion/agent/names"
)

// This file keeps the names that earlier releases exported.

// Deprecated: Use WorkloadDNSConfig.
type CopyConfig = WorkloadDNSConfig

// Deprecated: Use WorkloadDNSServer.
type CopyServer = WorkloadDNSServer

// Deprecated: Use SetRecords.
func (s *WorkloadDNSServer) Set(zone Zone, index AppNameIndex) { s.SetRecords(zone, index) }

// Deprecated: Use SendHeartbeat.
func (s *WorkloadDNSServer) Signal(payload []byte) { s.SendHeartbeat(payload) }

// Deprecated: Use NewAppNameIndex.
func NewSets(zone string, t names.Table, v names.View) AppNameIndex {
	return NewAppNameIndex(zone, t, v)
}

// Deprecated: Use SystemdResolved.
type Resolved = SystemdResolved

// Deprecated: Use RegisterZone.
func (r *SystemdResolved) Set(ctx context.Context, zone Zone, interfaceAddr netip.Addr) (daemonRunning bool, err error) {
	return r.RegisterZone(ctx, zone, interfaceAddr)
}

// Deprecated: Use AppNameIndex.
type Sets = AppNameIndex

// Deprecated: Use HostsFileEntries.
func (i AppNameIndex) Neighbours(app string, isOneOffCommand bool) map[string]netip.Addr {
	return i.HostsFileEntries(app, isOneOffCommand)
}
