package samples

import (
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// This file keeps the names that earlier releases exported.

// Deprecated: Use MayUnderstateLoad.
func (c *Collector) Understated(app string, state *topology.State, obs topology.Observations) (topology.Hold, bool) {
	return c.MayUnderstateLoad(app, state, obs)
}
