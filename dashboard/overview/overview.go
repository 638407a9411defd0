// Package overview turns the answers of the API into what a person on call wants to see: the
// troubles of a mesh in plain sentences, its apps, its hosts and its events. The page and the
// terminal view draw an Overview. status, why, plan --lose and the alerts take their verdicts from
// here too, so that no two of them disagree.
package overview

import (
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// Input is everything that was read from an agent.
type Input struct {
	Agent api.Version
	Mesh  api.Mesh
	Hosts []api.Host
	Apps  []topology.AppStatus
	// Fault is set if the last read failed. The fields above then hold older or local answers.
	Fault *Fault

	Usage   map[Place]Usage
	Traffic map[string]string    // by app; see TrafficRates
	Outputs map[Failure][]string // the last lines of output
	Risks   *Risks               // nil: not known yet
	History *History
}

// Fault is the reason why the state of the mesh is not known.
type Fault struct {
	NoLeader bool   // the agent answers, but no leader does
	Error    string // why the agent does not answer
	// Leaderless is set with NoLeader if the Input is what the reachable hosts know now.
	Leaderless *api.Leaderless
}

// leaderless returns the mark of an Input that the reachable hosts gave, or nil.
func (in Input) leaderless() *api.Leaderless {
	if in.Fault == nil {
		return nil
	}
	return in.Fault.Leaderless
}

// Place is a copy on a host.
type Place struct{ Host, Copy string }

// Usage is the consumption of a copy or of an app.
type Usage struct {
	CPU    *float64 `json:"cpu"`    // cores; null until two readings exist
	Memory int64    `json:"memory"` // bytes; 0: not known
}

// Overview is the state of a mesh at one moment. It is never changed once built.
type Overview struct {
	Summary
	Apps  []App  // the unwell ones first, then by name
	Hosts []Host // likewise
	Story Story
}

// Summary is the part of an Overview that answers whether all is well.
type Summary struct {
	Mesh     string    `json:"mesh"`
	Agent    string    `json:"agent"` // the host that was asked
	Headline string    `json:"headline"`
	Level    Level     `json:"level"`    // of the worst trouble
	Stale    bool      `json:"stale"`    // Apps are not current
	Troubles []Trouble `json:"troubles"` // the worst first

	Leaderless bool `json:"leaderless,omitempty"` // with Stale: Apps are what the reachable hosts know now
}

// Level says how urgently a person has to act.
type Level string

// The levels, from the most urgent.
const (
	Critical Level = "critical" // something is down
	Warning  Level = "warning"  // it works, with less than was declared
	Notice   Level = "notice"   // it works as declared
	Well     Level = "well"
)

// compare sorts the most urgent level first.
func (l Level) compare(other Level) int {
	order := []Level{Critical, Warning, Notice, Well}
	return slices.Index(order, l) - slices.Index(order, other)
}

// Build returns the overview at now.
func Build(in Input, now time.Time) Overview {
	v := Judge(in)
	in = v.in
	o := Overview{
		Summary: Summary{Mesh: in.Agent.Mesh, Agent: in.Agent.Host, Level: Well, Stale: in.Fault != nil, Leaderless: in.leaderless() != nil},
		Story:   in.History.story(),
	}
	if o.Troubles = v.troubles(now); len(o.Troubles) > 0 {
		o.Level = o.Troubles[0].Level
	}
	o.Apps, o.Hosts = v.apps(now), hosts(in, now)
	o.Headline = headline(in)
	if in.Calm() && in.Risks.Cover(in) {
		o.Headline += " " + in.Risks.sentence()
	}
	return o
}

// Calm reports whether the state is current, and no host or app is unwell or changing. Only
// then does the headline name the hosts that may be lost.
func (in Input) Calm() bool {
	for _, h := range in.Hosts {
		if h.Status == hostFailed || h.Status == hostSuspect {
			return false
		}
	}
	n := countApps(in.Apps)
	return in.Fault == nil && in.Mesh.Held == "" && in.Mesh.Frozen == nil && len(unreachable(in)) == 0 && n.well > 0 && n.unwell+n.changing == 0
}

// appCounts counts apps by their condition.
type appCounts struct{ well, unwell, changing, stopped int }

func countApps(apps []topology.AppStatus) (n appCounts) {
	for _, st := range apps {
		switch {
		case AppLevel(st) != Well:
			n.unwell++
		case st.State == topology.AppSteady:
			n.well++
		case st.State == topology.AppStopped:
			n.stopped++
		default:
			n.changing++
		}
	}
	return n
}

func headline(in Input) string {
	n, all, unheld := countApps(in.Apps), len(in.Apps), unreachable(in)
	switch {
	case in.leaderless() != nil:
		return "The mesh has no leader. " + Printable(in.leaderless().Source())
	case in.Fault != nil:
		return "The state of the apps is not known."
	case len(unheld) > 0 && n.unwell == 0:
		return unheld[0].Text
	case all == 0:
		return "No app is declared."
	case n.well == all:
		return everyApp(all) + " well."
	case n.unwell == 1 && all == 1:
		return "The only app is not well."
	case n.unwell > 0:
		return someApps(n.unwell, all) + " not well."
	case n.stopped == all:
		return everyApp(all) + " stopped."
	case n.changing == all:
		return everyApp(all) + " being changed."
	}
	text := someApps(n.well, all) + " well"
	if n.changing > 0 {
		text += "; " + count(n.changing, "is", "are") + " being changed"
	}
	if n.stopped > 0 {
		text += "; " + count(n.stopped, "is", "are") + " stopped"
	}
	return text + "."
}

func isJob(st topology.AppStatus) bool {
	return st.Kind == intent.KindSchedule || st.Kind == intent.KindOnce
}
