package peerapi

import "github.com/ganglion-mesh/ganglion/consensus/state"

// LeaseRequest is the body of POST /v1/lease: a host renews leases of singletons.
type LeaseRequest struct {
	Host   string           `json:"host"`
	Boot   string           `json:"boot"` // boot id of the host's kernel
	Leases []state.LeaseRef `json:"leases"`
}

// LeaseResponse lists the renewed leases. Their duration counts from when the host sent the request.
type LeaseResponse struct {
	Leases []state.LeaseRef `json:"leases"`
}
