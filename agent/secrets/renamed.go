package secrets

import (
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// This file keeps the names that earlier releases exported.

// Deprecated: Use SetAssignments.
func (c *Cache) Want(s topology.HostAssignments) { c.SetAssignments(s) }
