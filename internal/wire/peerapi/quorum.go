package peerapi

import "github.com/ganglion-mesh/ganglion/consensus/state"

// Survey is a host's answer to the host that plans the recovery of a lost quorum.
type Survey struct {
	state.Survivor
	Leads bool `json:"leads,omitempty"`
	// Server is the id of the host's Raft server, if it has one. Term is that server's term. LogTerm and LogEnd are the
	// term and the index of its last log entry.
	Server  string `json:"server,omitempty"`
	Term    uint64 `json:"term,omitempty"`
	LogTerm uint64 `json:"log_term,omitempty"`
	LogEnd  uint64 `json:"log_end,omitempty"`
}

// VoterRequest is the body of POST /v1/voter. The leader asks a host to start its Raft server, so that it can be added
// to the quorum, or to stop a server that is no longer in the quorum.
type VoterRequest struct {
	Run    bool   `json:"run"`
	Term   uint64 `json:"term"`             // Raft term of the leader that sends the request
	Server string `json:"server,omitempty"` // id of the Raft server to end
	Seal   []byte `json:"seal"`             // the mesh's signature over these fields and the host's name
}
