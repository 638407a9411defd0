package api

import "github.com/ganglion-mesh/ganglion/consensus/topology"

// DevMesh is the name of the mesh that the command ganglion dev creates.
const DevMesh = "dev"

// Sets is the answer of GET /v1/sets.
type Sets struct {
	Apps []SetApp `json:"apps"` // the apps with their sets, sorted by app name

	// The following fields decide how a Compose project can run. Only a leader sets them, and only for ?able=true.
	Level       uint `json:"level,omitempty"`        // the highest feature level that all voters support
	OwnNetworks bool `json:"own_networks,omitempty"` // whether any host can give a copy its own network
	Dev         bool `json:"dev,omitempty"`          // whether the mesh was created by ganglion dev
}

// SetApp is an app with the name of its set, and its service name within that set.
type SetApp struct {
	App     string `json:"app"`
	Set     string `json:"set,omitempty"`
	Service string `json:"service,omitempty"`
}

// SetsIn lists the apps of a state with their sets.
func SetsIn(state *topology.State) Sets {
	sets := Sets{Apps: []SetApp{}}
	for _, a := range state.Apps() {
		sets.Apps = append(sets.Apps, SetApp{App: a.Spec.Name, Set: a.Set, Service: a.Spec.Service})
	}
	return sets
}
