package peerapi

import "github.com/ganglion-mesh/ganglion/consensus/state"

// InspectRequest is the body of POST /v1/local/inspect, by which the leader asks a host about apps that it may get.
type InspectRequest struct {
	Needs     []state.Needs `json:"needs,omitempty"`
	Dirs      []string      `json:"dirs,omitempty"`
	WireGuard bool          `json:"wireguard,omitempty"` // whether to look for WireGuard, which loads its module
}

// Inspection is the answer to an InspectRequest. Its lists are in the order of the request's.
type Inspection struct {
	Lacks          []state.Lack `json:"lacks,omitempty"`
	HasFiles       []bool       `json:"has_files,omitempty"`
	LacksWireGuard bool         `json:"lacks_wireguard,omitempty"`
}
