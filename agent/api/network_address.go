package api

// MeshAddress is a floating IP address that a host holds, or that some host should hold.
type MeshAddress struct {
	Address string `json:"address"`
	Rule    string `json:"rule,omitempty"` // the reflex that claims the address; empty for the address of the ingress
	Host    string `json:"host,omitempty"` // the host that holds the address; empty if none does
	Why     string `json:"why,omitempty"`  // why no host holds it
}
