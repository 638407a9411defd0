// Package troubles diagnoses a mesh from the responses of its API. Each problem that it finds is a [Trouble]. The function
// [Diagnose] detects them, and the variable [Table] defines their kinds. The CLI, the dashboard, webhooks and metrics only
// filter and display the results.
//
// The package also runs in the client, so that troubles can be found while the mesh has no leader.
package troubles

import (
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// Trouble is something that is wrong with a mesh, with its cause and its remedy.
type Trouble = api.Trouble

// Kind is the stable code of a kind of trouble, such as "host-lost". Table has a row for each.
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

// Input holds the API responses from which the mesh's troubles are diagnosed. Any part may be missing.
type Input struct {
	Mesh  api.Mesh
	Hosts []api.Host
	Apps  []topology.AppStatus
	// Fault is set if the last attempt to read the mesh's state failed. Mesh, Hosts and Apps then hold older or local data.
	Fault *Fault

	Outputs map[Failure][]string // the last lines of output of each failed version
	Past    BootAndRestartHistory
}

// Fault is the reason why the state of the mesh is not known.
type Fault struct {
	NoLeader bool   // the agent answers, but no leader does
	Error    string // why the agent does not answer
	// Leaderless describes the mesh as a host without a leader sees it. It is set, together with NoLeader, if the Input was
	// just gathered from the reachable hosts.
	Leaderless *api.Leaderless
}

// BootAndRestartHistory holds the recent boots of hosts and restarts of copies.
type BootAndRestartHistory struct {
	Boots    map[string]HostBootRecord // the latest boot of each host, by host name
	Restarts map[string][]Restart      // restarts by copy id, the oldest first
}

// HostBootRecord is a start of a host.
type HostBootRecord struct {
	At    time.Time
	Clean bool // an orderly shutdown preceded the boot
}

// Restart is a start of a copy after an exit.
type Restart struct {
	At     time.Time
	Exit   string // a sentence that describes the exit
	Former bool   // the copy has since been replaced: on another host, by another version, or on request
}

// recentWindow is how long a copy's restart or a host's boot is reported as a notice.
const recentWindow = 5 * time.Minute

// restartsOfCopySince returns a copy's restarts after the given time. It leaves out those from before the copy was replaced,
// such as on another host or by another version.
func (h BootAndRestartHistory) restartsOfCopySince(copyID string, since time.Time) (list []Restart) {
	for _, r := range h.Restarts[copyID] {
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
