package ingress

import (
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// This file keeps the names that earlier releases exported.

// Deprecated: Use Manager.
type Keeper = Manager

// Deprecated: Use HasProcessOrFiles.
func (m *Manager) Runs() bool { return m.HasProcessOrFiles() }

// Deprecated: Use SetAssignments.
func (m *Manager) Set(a topology.HostAssignments) { m.SetAssignments(a) }
