package api

import (
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// Trouble is something that is wrong with the mesh, a host or an app. docs/troubles.md lists the kinds.
type Trouble struct {
	Kind TroubleKind `json:"kind,omitempty"`
	// Level is the highest severity of this trouble and of the troubles that it causes.
	Level TroubleLevel `json:"level"`
	Key   string       `json:"key,omitempty"` // identifies the trouble, even if its text changes
	Text  string       `json:"text"`          // description of the trouble in one sentence
	Why   string       `json:"why,omitempty"`
	Since time.Time    `json:"since,omitzero"` // when the trouble began; set only for kinds that are reported after a delay

	Output  []string       `json:"output,omitempty"` // the last lines of output of the copy that failed
	Advice  string         `json:"advice,omitempty"`
	Command string         `json:"command,omitempty"` // command line to run, shown after Advice
	Action  *TroubleAction `json:"action,omitempty"`  // API request that has the same effect as Command, or that dismisses the trouble
	// Harm is the worst damage that running Command can do. LosesSince, if known, is the time after which writes would be
	// lost.
	Harm       topology.Harm `json:"harm,omitempty"`
	LosesSince time.Time     `json:"loses_since,omitzero"`

	App   string   `json:"app,omitempty"`
	Copy  string   `json:"copy,omitempty"` // set only while that copy exists
	Hosts []string `json:"hosts,omitempty"`

	// Cause is the text of the trouble that causes this one. Effects lists the troubles that this one causes.
	Cause   string    `json:"cause,omitempty"`
	Effects []Trouble `json:"effects,omitempty"`
}

// TroubleKind is the stable code of a kind of trouble, such as "app-down".
type TroubleKind string

// TroubleLevel says how urgently a person has to act.
type TroubleLevel string

// The levels, from the most urgent.
const (
	TroubleCritical TroubleLevel = "critical" // users are affected, or data is no longer protected
	TroubleWarning  TroubleLevel = "warning"  // the service works, but falls short of its declaration
	TroubleNotice   TroubleLevel = "notice"   // for information: the service works as declared
	TroubleNone     TroubleLevel = "well"
)

// Compare sorts the most urgent level first.
func (l TroubleLevel) Compare(other TroubleLevel) int {
	order := []TroubleLevel{TroubleCritical, TroubleWarning, TroubleNotice, TroubleNone}
	return slices.Index(order, l) - slices.Index(order, other)
}

// AtLeast reports whether l is as urgent as other, or more.
func (l TroubleLevel) AtLeast(other TroubleLevel) bool { return l.Compare(other) <= 0 }

// TroubleAction describes a POST request to the API that fixes a trouble, so that a UI can offer it as a button.
type TroubleAction struct {
	Label    string `json:"label"`
	Question string `json:"question"`
	Path     string `json:"path"`
	Body     any    `json:"body"`
}

// Note is one reason why a host cannot work as it should.
type Note struct {
	Kind TroubleKind `json:"kind"`
	Text string      `json:"text"`          // the cause and the remedy, without a full stop
	App  string      `json:"app,omitempty"` // the app that is affected
}
