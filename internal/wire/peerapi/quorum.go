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
