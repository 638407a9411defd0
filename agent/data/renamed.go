package data

import (
	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/workload"
)

// This file keeps the names that earlier releases exported.

// Deprecated: Use DiskUsageMeter.
type Meter = DiskUsageMeter

// Deprecated: Use UsageOfCopy.
func (m *DiskUsageMeter) Copy(id workload.CopyID) Usage { return m.UsageOfCopy(id) }

// Deprecated: Use UsageByApp.
func (m *DiskUsageMeter) List() []api.Stored { return m.UsageByApp() }
