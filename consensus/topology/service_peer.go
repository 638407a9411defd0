package topology

// PeerStatus is the name and address of one copy of an app with intent.Port.Peers.
type PeerStatus struct {
	Name  string         `json:"name"` // the copy's DNS name, such as 0.copies.db.main.internal
	Addr  string         `json:"addr"` // Addr and Addr6 are the copy's own IPv4 and IPv6 service addresses
	Addr6 string         `json:"addr6"`
	Ports map[string]int `json:"ports"`
}
