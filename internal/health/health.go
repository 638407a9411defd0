// Package health decides what is wrong with a mesh. Table describes each kind of trouble, and Find finds
// them all in the answers of the API. Commands, the page, notify and metrics only select and print them.
//
// It runs in the client too, so that it works without a leader.
package health

import (
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// Trouble is one thing that is wrong.
type Trouble = api.Trouble

// Kind is the stable code of a row of Table.
type Kind = api.TroubleKind

// Level says how urgently a person has to act.
type Level = api.TroubleLevel

// Action is a change that one POST to the API makes.
type Action = api.TroubleAction

// The levels, from the most urgent.
const (
	Critical = api.TroubleCritical
	Warning  = api.TroubleWarning
	Notice   = api.TroubleNotice
	Well     = api.TroubleNone
)

// Input holds the answers of an agent. Any part may be missing.
type Input struct {
	Mesh  api.Mesh
	Hosts []api.Host
	Apps  []topology.AppStatus
	// Fault is set if the last read failed. The fields above then hold older or local answers.
	Fault *Fault

	Outputs map[Failure][]string // the last lines of output
	Past    Past
}

// Fault is the reason why the state of the mesh is not known.
type Fault struct {
	NoLeader bool   // the agent answers, but no leader does
	Error    string // why the agent does not answer
	// Leaderless is set with NoLeader if the Input is what the reachable hosts know now.
	Leaderless *api.Leaderless
}

// Past holds the recent boots of hosts and restarts of copies.
type Past struct {
	Boots    map[string]Boot      // the last one of each host
	Restarts map[string][]Restart // by copy, the oldest first
}

// Boot is a start of a host.
type Boot struct {
	At    time.Time
	Clean bool // an orderly shutdown came before it
}

// Restart is a start of a copy after an exit.
type Restart struct {
	At     time.Time
	Exit   string // a sentence
	Former bool   // the copy has since begun anew: in another place or version, or on request
}

// recently is for how long a restart or a boot stays a notice.
const recently = 5 * time.Minute

// ownRestarts returns the restarts of a copy in its present place and version.
func (p Past) ownRestarts(id string, since time.Time) (list []Restart) {
	for _, r := range p.Restarts[id] {
		if r.At.After(since) && !r.Former {
			list = append(list, r)
		}
	}
	return list
}

// The values of api.Host.Status that matter here.
const (
	hostAlive  = "alive"
	hostFailed = "failed"
)
