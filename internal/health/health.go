// Package health decides what is wrong with a mesh. Table describes each kind of trouble, and Find finds them all in
// the answers of the API. Commands, the dashboard, notify and metrics only select and print them.
//
// It runs in the client too, so that it works without a leader.
package health

import (
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// Trouble is one problem of a mesh, with its cause and its remedy.
type Trouble = api.Trouble

// Kind is the stable code of a row of Table.
type Kind = api.TroubleKind

// Level says how urgently a person has to act.
type Level = api.TroubleLevel

// Action is a remedy that takes one POST to the API.
type Action = api.TroubleAction

// The levels, from the most urgent.
const (
	Critical = api.TroubleCritical
	Warning  = api.TroubleWarning
	Notice   = api.TroubleNotice
	Well     = api.TroubleNone
)

// Input holds the API responses from which troubles are derived. Any part may be missing.
type Input struct {
	Mesh  api.Mesh
	Hosts []api.Host
	Apps  []topology.AppStatus
	// Fault is set if the last read failed. The fields above then hold older or local answers.
	Fault *Fault

	Outputs map[Failure][]string // the last lines of output of each failed version
	Past    Past
}

// Fault is the reason why the state of the mesh is not known.
type Fault struct {
	NoLeader bool   // the agent answers, but no leader does
	Error    string // why the agent does not answer
	// Leaderless is set together with NoLeader if the Input was gathered just now from the hosts that can be reached.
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
	Exit   string // a sentence that describes the exit
	Former bool   // the copy has since been replaced: on another host, by another version, or on request
}

// recentWindow is how long a restart or a boot stays a notice.
const recentWindow = 5 * time.Minute

// currentRestarts returns a copy's restarts after since, leaving out those of a former host or version.
func (p Past) currentRestarts(id string, since time.Time) (list []Restart) {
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
