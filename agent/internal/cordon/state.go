// Package cordon takes this host out of service while it is unfit, and returns it to service afterwards. Three sources can
// find it unfit: its disk, other hosts, and its reflexes. The state is only in memory, so that it works on a broken disk. It
// reaches the other hosts by gossip, and the leader in the host's report.
package cordon

import (
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// Source is a part of the agent that can find its host unfit. If several do, the one with the lowest value names the cause.
type Source int

// The sources that can find a host unfit, in order of precedence.
const (
	Disk Source = iota
	Witnesses
	Rules
	numSources
)

// A host that has recovered stays cordoned for firstHold. If it becomes unfit again less than relapseWithin after that wait
// has ended, the next wait is twice as long, up to longestHold.
const (
	firstHold     = 10 * time.Second
	longestHold   = 16 * time.Minute
	relapseWithin = 30 * time.Minute
)

// Limits are the users' settings that restrict when a host cordons itself.
type Limits struct {
	Off    bool // the setting self_cordon is off, so the host never cordons itself
	Frozen bool // the mesh is frozen: no new cordon begins, but an existing one may continue and end
}

// State decides whether a host is cordoned. It does no I/O and reads no clock. The zero value is a host in service.
type State struct {
	findings [numSources]api.Cordon

	current   api.Cordon
	episodes  int       // number of cordons in a row, each within relapseWithin of the previous one
	holdUntil time.Time // end of the latest wait between the host's recovery and its return to service
}

// Find records the finding of a source. A finding with an empty cause means that the source finds nothing wrong.
func (s *State) Find(source Source, finding api.Cordon) { s.findings[source] = finding }

// Step returns the host's cordon at the time now, and when to call Step again even without a new finding. A zero wake means
// that no such call is needed.
func (s *State) Step(now time.Time, limits Limits) (current api.Cordon, wake time.Time) {
	finding := s.worstFinding()
	wasUnfit := s.current.Cause != "" && s.current.Cause != topology.CordonReturning

	switch {
	case limits.Off:
		s.current = api.Cordon{}
	case finding.Cause != "" && (s.current.Cause != "" || !limits.Frozen):
		if !wasUnfit {
			s.countConsecutiveCordon(now)
		}
		s.current = finding
	case wasUnfit:
		s.current = api.Cordon{Cause: topology.CordonReturning}
		s.holdUntil = now.Add(min(firstHold<<min(s.episodes-1, 16), longestHold))
	case !now.Before(s.holdUntil):
		s.current = api.Cordon{}
	}

	if s.current.Cause == topology.CordonReturning {
		wake = s.holdUntil
	}
	return s.current, wake
}

func (s *State) worstFinding() api.Cordon {
	for _, finding := range s.findings {
		if finding.Cause != "" {
			return finding
		}
	}
	return api.Cordon{}
}

func (s *State) countConsecutiveCordon(now time.Time) {
	if now.Sub(s.holdUntil) >= relapseWithin {
		s.episodes = 0
	}
	s.episodes++
}
