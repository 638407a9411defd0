package peerapi

// AddressReport says why a host cannot hold the address of the ingress.
type AddressReport struct {
	Why string `json:"why"`
	Own bool   `json:"own,omitempty"` // the host already has the address, set up outside ganglion
}
