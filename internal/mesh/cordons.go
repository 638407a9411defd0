package mesh

import (
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/gossip"
)

// Cordons returns the cordoned hosts among members. It returns none if so many hosts are out of service that the mesh
// must ignore cordons; see state.ShouldHonourCordons.
func Cordons(members []gossip.Member) (cordons map[string]topology.Cordon) {
	hosts, impaired := 0, 0
	for _, m := range members {
		cause := topology.Cordon(m.Tags[TagCordon])
		if m.Status == gossip.StatusLeft {
			continue
		}
		if hosts++; cause != "" || m.Status != gossip.StatusAlive {
			impaired++
		}
		if cause != "" {
			if cordons == nil {
				cordons = map[string]topology.Cordon{}
			}
			cordons[m.Name] = cause
		}
	}

	if !state.ShouldHonourCordons(hosts, impaired) {
		return nil
	}
	return cordons
}
