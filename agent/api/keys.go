package api

import (
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// KeyStatus is the answer of GET /v1/keys and POST /v1/keys/rotate. It holds no key.
type KeyStatus struct {
	Generation uint64               `json:"generation"` // number of the newest gossip key; the first is 1
	Phase      topology.GossipPhase `json:"phase"`
	Waiting    string               `json:"waiting,omitempty"` // why the current phase of the key rotation is not complete
	Hosts      []HostKeys           `json:"hosts"`             // key state of each host, sorted by host name
}

// HostKeys describes the gossip keys and the certificate of one host.
type HostKeys struct {
	Host            string    `json:"host"`
	Current         bool      `json:"current"`                   // the host has confirmed the current phase of the rotation
	Away            bool      `json:"away,omitempty"`            // a rotation does not wait for this host
	CertificateEnds time.Time `json:"certificate_ends,omitzero"` // expiry of the host's certificate; zero until the host reports to the current leader
}
