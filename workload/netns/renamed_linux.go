package netns

import (
	"github.com/ganglion-mesh/ganglion/workload"
)

// This file keeps the names that earlier releases exported.

// Deprecated: Use NamespaceMountDir.
func Dir(dataDir string, isPrimaryAgent bool) string {
	return NamespaceMountDir(dataDir, isPrimaryAgent)
}

// Deprecated: Use Manager.
type Host = Manager

// Deprecated: Use CreateNetwork.
func (m *Manager) Make(id workload.CopyID, version string, subnet Subnet) (workload.Net, error) {
	return m.CreateNetwork(id, version, subnet)
}

// Deprecated: Use SetVethDeviceGroup.
func (m *Manager) Regroup(n workload.Net, group uint32) error { return m.SetVethDeviceGroup(n, group) }

// Deprecated: Use RunInNamespace.
func Inside(n workload.Net, f func() error) error { return RunInNamespace(n, f) }
