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

// Size limits of a request for budget tokens. They bound the lengths of LoanRequest.Settled, LoanRequest.For and
// LoanRequest.Key, in that order.
const (
	MaxSettled   = 64
	MaxLoanRules = 64
	MaxLoanKey   = 48
)

// LoanRequest is the body of POST /v1/loan. The leader rate-limits automatic mesh-wide actions with a budget of tokens, one
// per action. With this request, a host reserves tokens and reports how many of its earlier ones it has used. A request for
// zero tokens only asks whether actions are currently allowed.
type LoanRequest struct {
	Host   string `json:"host"`
	Boot   string `json:"boot"` // boot id of the host's kernel
	Tokens int    `json:"tokens"`
	Key    string `json:"key,omitempty"` // idempotency key, so that a retry does not reserve tokens twice
	// For identifies the reflex rules that need the tokens. The leader refuses the request unless at least one of those
	// rules is active on the host.
	For     []state.RuleRef `json:"for,omitempty"`
	Settled []SettledLoan   `json:"settled,omitempty"`
}

// SettledLoan closes a host's earlier reservation of rate-limit tokens, and says how many of them the host used.
type SettledLoan struct {
	ID    uint64 `json:"id"`
	Spent int    `json:"spent"`
}

// LoanResponse grants a host rate-limit tokens, each good for one mesh-wide action. They expire TimeMS milliseconds after
// the request was sent. A refusal has no tokens and gives a reason.
type LoanResponse struct {
	ID     uint64 `json:"id,omitempty"`
	Tokens int    `json:"tokens,omitempty"`
	TimeMS int64  `json:"time_ms,omitempty"`
	Why    string `json:"why,omitempty"`
	Hosts  int    `json:"hosts"` // number of hosts in the mesh, whether up or down
}

// ActNote is the ActRequest.Op that asks the leader only to record an action in the Raft log. The host then performs the
// action itself.
const ActNote = "note"

// ActTake is the ActRequest.Op by which a host asks for permission to stop or restart one of its ready copies. The request's
// fields App and N name the copy. The permission is needed for an app with update.min_ready.
const ActTake = "take"

// ActRequest is the body of POST /v1/act. A host sends it when a self-healing rule needs the leader to act, as by evicting a
// copy. The action uses one rate-limit token that the host has reserved; the field Loan has the id of that reservation.
type ActRequest struct {
	Host string `json:"host"`
	Loan uint64 `json:"loan"`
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
