package admit

import (
	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
)

// SetsIn lists the apps of a state with their sets.
func SetsIn(state *state.State) api.Sets {
	sets := api.Sets{Apps: []api.SetApp{}}
	for e := range state.AppEntries() {
		sets.Apps = append(sets.Apps, SetAppOf(e))
	}
	return sets
}

// SetAppOf returns an app with its set.
func SetAppOf(e *state.AppEntry) api.SetApp {
	return api.SetApp{App: e.Spec.Name, Set: e.Set, Service: e.Spec.Service}
}

// DevMesh is the name of the mesh that the command ganglion dev creates.
const DevMesh = "dev"
