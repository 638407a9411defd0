package peerapi

// KeysReport is the part of a Report about the host's keys.
type KeysReport struct {
	GossipStep      uint64 `json:"gossip_step,omitempty"` // the host's step in the rotation of the gossip key; see state.GossipRotation
	CertificateEnds int64  `json:"certificate_ends"`      // expiry of the host's certificate, in Unix seconds
}
