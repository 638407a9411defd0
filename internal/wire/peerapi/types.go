package peerapi

import (
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/wire/reach"
)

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

// ReportAck is the leader's response to a Report. It has the Raft index of the host's latest assignments in SliceIndex, but
// not the assignments themselves. The host fetches those separately.
type ReportAck struct {
	SliceIndex uint64 `json:"slice_index"`
	Relayed    bool   `json:"relayed,omitempty"` // the answering host forwarded the report to the leader
	// Clock is the reference for detecting clock skew, in Unix milliseconds. It is the time on which a majority of hosts
	// agree, or the leader's time if there is no majority.
	Clock int64 `json:"clock,omitempty"`
	// TryAgain asks the host to repeat its port checks. It has reported a port as reachable that other hosts cannot reach,
	// so its result may be outdated.
	TryAgain bool `json:"try_again,omitempty"`
	// EveryMS is the time within which the leader expects the next report. If it is set, the leader also accepts ReportChanges.
	EveryMS int64 `json:"every_ms,omitempty"`
	// Holder is the IP address of another machine that reports with the same identity, and did so
	// first. The leader has dropped this report.
	Holder string `json:"holder,omitempty"`

	Freeze string `json:"freeze,omitempty"` // hash of the pause and resume commands (freeze, thaw) that the leader knows
	// Freezes has the signed commands that pause or resume automatic actions. The leader sends them only if the host's
	// report shows that the two are out of sync.
	Freezes [][]byte `json:"freezes,omitempty"`

	// Rounds asks the host to fetch a final update for some of the mirrors that it stores.
	Rounds []state.CopyRest `json:"rounds,omitempty"`

	// Paths replaces the list of file system paths on which the host must report. Null leaves the list unchanged.
	Paths *[]string `json:"paths,omitempty"`

	// Probe lists the network paths that the host must test, because another host suspects that they are broken.
	Probe []reach.Path `json:"probe,omitempty"`
	// Reached says whether other hosts can reach this one.
	Reached reach.Verdict `json:"reached,omitempty"`
	// YieldAddress is set while the host is cordoned, and another host could take over the address of the ingress.
	YieldAddress bool `json:"yield_address,omitempty"`

	GossipStep uint64 `json:"gossip_step,omitempty"` // current step in the rotation of the gossip key; see state.GossipRotation
	MeshTime   int64  `json:"mesh_time,omitempty"`   // the current time that the leader uses to validate certificates, in Unix ms
}

// Duplicate is the body and the answer of POST /v1/duplicate, by which a host looks for
// another machine with its identity. Each side describes itself.
type Duplicate struct {
	Host string `json:"host"`
	ID   string `json:"id"`             // host id in the sender's identity
	Life string `json:"life"`           // a random id of this run of the agent
	Addr string `json:"addr"`           // address of the sender's mesh port
	Over bool   `json:"over,omitempty"` // the conflict is over: the sender has re-enrolled with a new identity
}

// VoterRequest is the body of POST /v1/voter. The leader asks a host to start its Raft server, so that it can be added
// to the quorum, or to stop a server that is no longer in the quorum.
type VoterRequest struct {
	Run    bool   `json:"run"`
	Term   uint64 `json:"term"`             // Raft term of the leader that sends the request
	Server string `json:"server,omitempty"` // id of the Raft server to end
	Seal   []byte `json:"seal"`             // the mesh's signature over these fields and the host's name
}
