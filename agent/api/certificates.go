package api

// CA is the answer of GET /v1/ca: the root of the mesh's authority.
type CA struct {
	Root  string   `json:"root"`  // PEM
	Zones []string `json:"zones"` // the root vouches only for names in these
}

// RenewRequest is the body of POST /v1/certificates/renew.
type RenewRequest struct {
	Names []string `json:"names,omitempty"` // of routes; empty: all
	// Keys also replaces the key of the ACME account, and the mesh's authority.
	Keys bool `json:"keys,omitempty"`
}
