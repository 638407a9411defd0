package peerapi

// PermitRequest is the body of POST /v1/permit. A host sends it when a reflex rule wants to act beyond that host, as by
// moving a copy. The leader runs its safety checks and counts the action against the mesh's rate limit. If the action is a
// change of the mesh's state, the leader also carries it out.
type PermitRequest struct {
	Action ActRequest `json:"action"`
	Boot   string     `json:"boot"` // boot id of the requesting host's kernel
	Key    string     `json:"key"`  // idempotency key, so that a retry is charged only once; at most MaxPermitKey bytes
	// Alive is how many hosts the requesting host sees alive, or 0 if it does not say. The leader compares it with the size
	// of the mesh for the failure gate, which blocks actions while too many hosts look unhealthy.
	Alive int `json:"alive,omitempty"`
}

// MaxPermitKey bounds the length of PermitRequest.Key.
const MaxPermitKey = 48

// ActNote is the ActRequest.Op that asks the leader only to record an action in the Raft log. The host then performs the
// action itself.
const ActNote = "note"

// ActTake is the ActRequest.Op by which a host asks for permission to stop or restart one of its ready copies. The request's
// fields App and N name the copy. The permission is needed for an app with update.min_ready.
const ActTake = "take"

// ActRequest describes the action for which a host asks a permit, such as the eviction of a copy.
type ActRequest struct {
	Host string `json:"host"`
	Op   string `json:"op"` // "drain_self", "evict", "note" (only record it) or "take" (let a ready copy stop)
	App  string `json:"app,omitempty"`
	N    *int   `json:"n,omitempty"` // for the action evict, the number of the only copy to evict
	Rule string `json:"rule"`
	// Stage identifies the version of the rule while that rule is being rolled out gradually. See state.RuleRef.
	Stage uint64 `json:"stage,omitempty"`
	Why   string `json:"why"`
	// Chain traces how one rule's action triggered the next rule. It lists those rules in order, ending with the requesting
	// one. Cause is the id of the event that records the requested action.
	Chain string `json:"chain,omitempty"`
	Cause string `json:"cause,omitempty"`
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
