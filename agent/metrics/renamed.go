package metrics

import (
	"time"
)

// This file keeps the names that earlier releases exported.

// Deprecated: Use ObserveRaftCommit.
func (e *Exporter) Committed(took time.Duration) { e.ObserveRaftCommit(took) }

// Deprecated: Use HostStateSource.
type Host = HostStateSource

// Deprecated: Use MeshSnapshot.
type Mesh = MeshSnapshot
