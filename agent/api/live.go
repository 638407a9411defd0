package api

import (
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// LiveRequest is the body of POST /v1/live/{set}, which declares a live program. The mesh must have
// its packages.
type LiveRequest struct {
	Binaries map[string]string `json:"binaries"` // for each architecture, the digest of a tar.gz with one static executable
	Pins     []topology.Pin    `json:"pins,omitempty"`
	Limits   intent.LiveLimits `json:"limits,omitzero"`
	// Adopt lists existing declarations that belong to no set, and that the program's set takes over. Each entry is an app's
	// name, reflex/NAME or sense/NAME.
	Adopt []string `json:"adopt,omitempty"`
}

// LiveStatus is the status of a live program.
type LiveStatus struct {
	Set           string            `json:"set"`
	Paused        bool              `json:"paused,omitempty"`
	By            string            `json:"by,omitempty"`      // who applied the live program
	Expires       *time.Time        `json:"expires,omitempty"` // expiry of the operator token with whose rights the program runs
	Applied       uint64            `json:"applied"`           // Raft index at which the program was applied
	Architectures []string          `json:"architectures"`
	Limits        intent.LiveLimits `json:"limits"`
	Versions      map[string]string `json:"versions"` // version of each app in the program's set

	Holds []topology.Hold `json:"holds"` // safeguards that block the program's output; empty if all output is applied
	// Pending identifies the changes that safeguards are holding back. A LiveApproval names this value to approve them. It
	// is empty if no change is held back.
	Pending    string         `json:"pending,omitempty"`
	Reads      []intent.Read  `json:"reads,omitempty"`
	Runs       int            `json:"runs"`                 // how often the program has run on the current leader
	Unenforced []string       `json:"unenforced,omitempty"` // the parts of the sandbox that the leader's host cannot enforce
	Decisions  []LiveDecision `json:"decisions,omitempty"`  // changes that the program has made, oldest first
}

// LiveDecision is one change that a live program has made to its set.
type LiveDecision struct {
	Index      uint64                `json:"index"`
	Time       time.Time             `json:"time"`
	Changes    []topology.LiveChange `json:"changes"`
	More       int                   `json:"more,omitempty"` // number of further changes that Changes leaves out
	ApprovedBy string                `json:"approved_by,omitempty"`
}

// LiveRun is the input and output of one run of a live program. View has only the values that the program read.
type LiveRun struct {
	View   intent.ViewData `json:"view"`
	Output intent.Output   `json:"output"`
}

// LiveApproval is the body of POST /v1/live/{set}/approve.
type LiveApproval struct {
	Pending string `json:"pending"` // LiveStatus.Pending, as the user has seen it
}

// LivePlanRequest is the body of POST /v1/live-plan, which previews the effect of one output of a live program.
type LivePlanRequest struct {
	Set string `json:"set,omitempty"`
	// Intents are the program's output, with digests; nil leaves the set as it is. Partial is set if the output lacks values.
	Intents *intent.Intents   `json:"intents,omitempty"`
	Partial bool              `json:"partial,omitempty"`
	Limits  intent.LiveLimits `json:"limits,omitzero"`
	Lose    []string          `json:"lose,omitempty"`
	Drain   []string          `json:"drain,omitempty"`
}

// LivePlan is the answer to a LivePlanRequest: the mesh as it would be afterwards.
type LivePlan struct {
	Preview       topology.Preview `json:"preview"`
	Holds         []topology.Hold  `json:"holds,omitempty"`
	View          intent.ViewData  `json:"view"`          // the state that the program would read, without the values that hosts measure
	Architectures []string         `json:"architectures"` // CPU architectures of the hosts that may become leader
}

// Measure is one element of the answer of POST /v1/measure, whose body is a list of intent.Read.
type Measure struct {
	Read    intent.Read     `json:"read"`
	Samples []intent.Sample `json:"samples,omitempty"`
	Why     string          `json:"why,omitempty"` // why there are no samples
}
