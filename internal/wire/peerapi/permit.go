package peerapi

// PermitRequest is the body of POST /v1/permit. A host sends it when a reflex rule wants to act beyond that host, as by
// moving a copy. The leader runs its safety checks and counts the action against the mesh's rate limit. If the action is a
// change of the mesh's state, the leader also carries it out. The field Action.Loan is ignored.
type PermitRequest struct {
	Action ActRequest `json:"action"`
	Boot   string     `json:"boot"` // boot id of the requesting host's kernel
	Key    string     `json:"key"`  // idempotency key, so that a retry is charged only once; at most MaxLoanKey bytes
	// Alive is how many hosts the requesting host sees alive, or 0 if it does not say. The leader compares it with the size
	// of the mesh for the failure gate, which blocks actions while too many hosts look unhealthy.
	Alive int `json:"alive,omitempty"`
}

// Permit is the leader's answer to a PermitRequest. It either allows the action, or says that all mesh-wide actions are
// currently blocked. A problem with the requested action itself is returned as an API error instead.
type Permit struct {
	// Denied says why the leader permits no action at present. Empty: the action is permitted.
	Denied string `json:"denied,omitempty"`
	// ValidMS is how long after sending the request the host may begin the action.
	ValidMS int64 `json:"valid_ms,omitempty"`
	Hosts   int   `json:"hosts"` // number of hosts in the mesh, whether up or down
}
