package peerapi

import "github.com/ganglion-mesh/ganglion/agent/api"

// HostTrialRequest is the body of POST /v1/local/reflexes/try, which the leader sends to each host.
type HostTrialRequest struct {
	api.TrialRequest
	// NewCommands lets the host run the commands of senses as if the request had been applied. Without it, the host runs
	// only those that it may run already.
	NewCommands    bool  `json:"new_commands,omitempty"`
	SenseTimeoutMS int64 `json:"sense_timeout_ms"` // how long the host waits for the senses
}
