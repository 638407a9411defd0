package api

import (
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// LiveRequest is the body of POST /v1/live/{set}. It installs a live program: a user's executable that the leader runs
// repeatedly to generate declarations, like an autoscaler. The program's binaries must have been uploaded first.
type LiveRequest struct {
	Binaries map[string]string `json:"binaries"` // for each architecture, the digest of a tar.gz with one static executable
	Pins     []topology.Pin    `json:"pins,omitempty"`
	Limits   intent.LiveLimits `json:"limits,omitzero"`
	// Adopt lists existing declarations that the program will manage from now on. They must not belong to another project.
	// Each entry is an app's name, "reflex/NAME" for a rule, or "sense/NAME" for a sense.
	Adopt []string `json:"adopt,omitempty"`
}

// LiveStatus is the status of a user's program that the leader runs to generate declarations, such as an autoscaler.
type LiveStatus struct {
	Set           string            `json:"set"`
	Paused        bool              `json:"paused,omitempty"`
	By            string            `json:"by,omitempty"`      // the user who installed the program
	Expires       *time.Time        `json:"expires,omitempty"` // expiry of the operator token with whose rights the program runs
	Applied       uint64            `json:"applied"`           // Raft index at which the program was applied
	Architectures []string          `json:"architectures"`
	Limits        intent.LiveLimits `json:"limits"`
	Versions      map[string]string `json:"versions"` // current version of each app that the program manages

	Holds []topology.Hold `json:"holds"` // reasons why generated declarations are not being applied; empty if all are
	// Pending identifies the changes that safeguards are holding back. A LiveApproval names this value to approve them. It
	// is empty if no change is held back.
	Pending    string         `json:"pending,omitempty"`
	Reads      []intent.Read  `json:"reads,omitempty"`
	Runs       int            `json:"runs"`                 // how often the program has run on the current leader
	Unenforced []string       `json:"unenforced,omitempty"` // the parts of the sandbox that the leader's host cannot enforce
	Decisions  []LiveDecision `json:"decisions,omitempty"`  // changes that the program has made, oldest first
}

// LiveDecision records one occasion on which a user's program, such as an autoscaler, changed the apps that it manages.
type LiveDecision struct {
	Index      uint64                `json:"index"`
	Time       time.Time             `json:"time"`
	Changes    []topology.LiveChange `json:"changes"`
	More       int                   `json:"more,omitempty"` // number of further changes that Changes leaves out
	ApprovedBy string                `json:"approved_by,omitempty"`
}

// LiveRun is the input and output of one run of a user's declaration-generating program. View contains only the values that
// the program read.
type LiveRun struct {
	View   intent.ViewData `json:"view"`
	Output intent.Output   `json:"output"`
}

// LiveApproval is the body of POST /v1/live/{set}/approve.
type LiveApproval struct {
	Pending string `json:"pending"` // identifies the blocked changes to approve; copy it from LiveStatus.Pending
}

// LivePlanRequest is the body of POST /v1/live-plan. It asks for a dry run of the declarations that a user's program has
// generated.
type LivePlanRequest struct {
	Set string `json:"set,omitempty"`
	// Intents are the generated declarations, with package digests resolved. Nil means no change. Partial is set if some
	// measurements that the program needs were unavailable.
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
	View          intent.ViewData  `json:"view"`          // resulting mesh state, as input for the user's program; has no measurements
	Architectures []string         `json:"architectures"` // CPU architectures of the hosts that may become leader
}

// Measure is one element of the answer of POST /v1/measure, whose body is a list of intent.Read.
type Measure struct {
	Read    intent.Read     `json:"read"`
	Samples []intent.Sample `json:"samples,omitempty"`
	Why     string          `json:"why,omitempty"` // why there are no samples
}
