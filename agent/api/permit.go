package api

// PermitRequest is the body of POST /v1/permit, by which a host asks for one mesh-wide reflex action. The leader
// checks the safeguards and charges the action budget. It also commits the action, unless the host performs it itself.
// Action.Loan is not used.
type PermitRequest struct {
	Action ActRequest `json:"action"`
	Boot   string     `json:"boot"` // boot id of the requesting host's kernel
	Key    string     `json:"key"`  // idempotency key, so that a retry is charged only once; at most MaxLoanKey bytes
	// Alive is how many hosts the requesting host sees alive, or 0 if it does not say. The leader compares it with the size
	// of the mesh for the failure gate, which blocks actions while too many hosts look unhealthy.
	Alive int `json:"alive,omitempty"`
}

// Permit is the leader's answer to a PermitRequest. If the leader refuses this particular action, it returns an error
// instead.
type Permit struct {
	// Denied says why the leader permits no action at present. Empty: the action is permitted.
	Denied string `json:"denied,omitempty"`
	// ValidMS is how long after sending the request the host may begin the action.
	ValidMS int64 `json:"valid_ms,omitempty"`
	Hosts   int   `json:"hosts"` // number of hosts in the mesh, whether up or down
}
