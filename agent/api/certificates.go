package api

// CA is the answer of GET /v1/ca: the root certificate of the mesh's CA for routes.
type CA struct {
	Root  string   `json:"root"`  // the root certificate, PEM-encoded
	Zones []string `json:"zones"` // the DNS zones for which the root is valid
}

// RenewRequest is the body of POST /v1/certificates/renew.
type RenewRequest struct {
	Names []string `json:"names,omitempty"` // the names of routes; empty means all
	// Keys also replaces the key of the ACME account, and the mesh's CA for routes.
	Keys bool `json:"keys,omitempty"`
}
