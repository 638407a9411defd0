package api

// MeshAddress is a claimed address that has a holder, or should have one.
type MeshAddress struct {
	Address string `json:"address"`
	Rule    string `json:"rule,omitempty"` // that claims it; empty: it is the address of the ingress
	Host    string `json:"host,omitempty"` // that holds it; empty: none does
	Why     string `json:"why,omitempty"`  // why no host holds it
}

// AddressReport says why a host cannot hold the address of the ingress.
type AddressReport struct {
	Why string `json:"why"`
	Own bool   `json:"own,omitempty"` // the host has the address as its own
}
