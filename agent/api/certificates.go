package api

// CA is the answer of GET /v1/ca: the root certificate of the mesh's CA for routes.
type CA struct {
	Root  string   `json:"root"`  // the root certificate, PEM-encoded
	Zones []string `json:"zones"` // the DNS zones for which this CA may issue certificates
}

// RenewRequest is the body of POST /v1/certificates/renew.
type RenewRequest struct {
	Names []string `json:"names,omitempty"` // the names of routes; empty means all
	// Keys requests a new ACME account key and a new internal CA for routes, in addition to new certificates.
	Keys bool `json:"keys,omitempty"`
}
