package admit

import (
	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
)

// SetsIn lists the apps of a state with their sets.
func SetsIn(state *state.State) api.Sets {
	sets := api.Sets{Apps: []api.SetApp{}}
	for _, a := range state.Apps() {
		sets.Apps = append(sets.Apps, api.SetApp{App: a.Spec.Name, Set: a.Set, Service: a.Spec.Service})
	}
	return sets
}

// DevMesh is the name of the mesh that the command ganglion dev creates.
const DevMesh = "dev"
