package api

// Sets is the answer of GET /v1/sets.
type Sets struct {
	Apps []SetApp `json:"apps"` // the apps with their sets, sorted by app name
	// Partial lists the sets of those apps that also have apps which the caller's token does not cover.
	Partial []string `json:"partial,omitempty"`

	// The following fields describe the mesh's capabilities, which decide how a Compose project is run. Only the leader
	// fills them in, and only if the request asks for them with the query parameter able=true.
	Level       uint `json:"level,omitempty"`        // the highest mesh level that all voters support
	OwnNetworks bool `json:"own_networks,omitempty"` // whether any host can give a copy its own network
	Dev         bool `json:"dev,omitempty"`          // whether the mesh was created by ganglion dev
}

// SetApp says which project an app belongs to, and its service name there. A project, or "set", is a group of apps that are
// applied together, as with Compose.
type SetApp struct {
	App     string `json:"app"`
	Set     string `json:"set,omitempty"`
	Service string `json:"service,omitempty"`
}
