// Package overview turns the answers of the API into what a person on call wants to see: the troubles of a mesh in plain
// sentences, its apps, its hosts and its events. The web dashboard and the terminal view draw an Overview. Package
// internal/troubles finds the troubles.
package overview

import (
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
)

// Input is everything that was read from an agent.
type Input struct {
	Agent api.Version
	Mesh  api.Mesh
	Hosts []api.Host
	Apps  []topology.AppStatus
	// Fault is set if the last read failed. The fields above then hold older or local answers.
	Fault *troubles.Fault

	Usage   map[CopyOnHost]Usage
	Traffic map[string]string             // by app; see TrafficRates
	Outputs map[troubles.Failure][]string // the last lines of output
	Risks   *Risks                        // nil: not known yet
	History *History

	Rules   []api.Reflex // nil: not read yet
	RuleLog *RuleLog     // may be nil
}

// healthInput returns the part of the input that package troubles needs to find troubles.
func (in Input) healthInput() troubles.Input {
	out := troubles.Input{Mesh: in.Mesh, Hosts: in.Hosts, Apps: in.Apps, Fault: in.Fault, Outputs: in.Outputs}
	if in.History != nil {
		out.Past = troubles.BootAndRestartHistory{Boots: in.History.boots, Restarts: in.History.restarts}
	}
	return out
}

// leaderlessDetails explains why the mesh has no leader. It returns nil unless the status had to be pieced together from
// individual hosts for that reason.
func (in Input) leaderlessDetails() *api.Leaderless {
	if in.Fault == nil {
		return nil
	}
	return in.Fault.Leaderless
}

// CopyOnHost identifies a copy on a host.
type CopyOnHost struct{ Host, Copy string }

// Usage is the consumption of a copy or of an app.
type Usage struct {
	CPU    *float64 `json:"cpu"`    // cores; null until two readings exist
	Memory int64    `json:"memory"` // bytes; 0: not known
}

// Overview is the state of a mesh at one moment. It is never changed once built.
type Overview struct {
	Summary
	Apps  []App  // the unwell ones first, then by name
	Hosts []Host // the unwell ones first, then by name
	Story EventLog

	Map      MeshMap
	Rules    []Rule    // those that need attention first, then those that have acted
	Projects []Project // those with a failed release first, then by name
}

// Summary is the part of an Overview that answers whether all is well.
type Summary struct {
	Mesh     string             `json:"mesh"`
	Agent    string             `json:"agent"` // the host that was asked
	Headline string             `json:"headline"`
	Level    troubles.Level     `json:"level"`    // severity of the worst trouble
	Stale    bool               `json:"stale"`    // whether the apps' status may be out of date
	Troubles []troubles.Trouble `json:"troubles"` // the worst first

	Leaderless bool `json:"leaderless,omitempty"` // there is no leader, so the apps are shown as the reachable hosts know them
}

// Build returns the overview of the mesh at the given time.
func Build(in Input, now time.Time) Overview {
	if in.History == nil {
		in.History = NewHistory()
	}
	v := troubles.Diagnose(in.healthInput(), now)
	o := Overview{
		Summary: Summary{
			Mesh: in.Agent.Mesh, Agent: in.Agent.Host, Headline: headline(in, v), Level: troubles.Worst(v.Troubles), Troubles: v.Troubles,
			Stale: in.Fault != nil, Leaderless: in.leaderlessDetails() != nil,
		},
		Apps: buildApps(in, v, now), Hosts: buildHosts(in, v, now), Story: in.History.sortedEventLines(),
		Map: buildMap(in), Rules: buildRules(in), Projects: buildProjects(in),
	}
	if in.isHealthyAndStable(v) && in.Risks.StillValidFor(in) {
		o.Headline += " " + in.Risks.sentence()
	}
	return o
}

// DescribeStatus describes the state of an app, a copy or a host in sentences; see troubles.ExplainHealth.
func DescribeStatus(in Input, target string, now time.Time) []string {
	return troubles.ExplainHealth(in.healthInput(), target, now)
}

// IsHealthyAndStable reports whether the state is current, and no host or app is unwell or changing. Only then does the headline say which
// hosts the mesh could afford to lose.
func (in Input) IsHealthyAndStable() bool {
	in.History, in.Outputs = nil, nil // ignore both: they only add detail, and another goroutine may change them
	return in.isHealthyAndStable(troubles.Diagnose(in.healthInput(), time.Time{}))
}

func (in Input) isHealthyAndStable(v troubles.Verdict) bool {
	for _, h := range in.Hosts {
		if h.Status == hostFailed || h.Status == hostSuspect {
			return false
		}
	}
	n := countApps(in.Apps, v)
	return in.Mesh.Held == "" && in.Mesh.Frozen == nil && troubles.Worst(v.Troubles) != troubles.Critical && n.well > 0 && n.unwell+n.changing == 0
}
