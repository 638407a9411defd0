// Package cordon takes this host out of service while it is unfit, and returns it afterwards. Three
// sources can find it unfit: its disk, other hosts, and its reflexes. The state is in memory alone,
// so that it works on a broken disk. It reaches the other hosts by gossip, and the leader by report.
package cordon

import (
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// Source is a part of the agent that can find its host unfit. Of several, the first names the cause.
type Source int

// The sources.
const (
	Disk Source = iota
	Witnesses
	Rules
	sources
)

// A host that has recovered stays out for firstHold. The time doubles with each cordon that begins
// within relapseWithin of the last one's end.
const (
	firstHold     = 10 * time.Second
	longestHold   = 16 * time.Minute
	relapseWithin = 30 * time.Minute
)

// Limits are the decisions of users that bound a cordon.
type Limits struct {
	Off    bool // the setting self_cordon
	Frozen bool // no cordon begins, but one may go on and end
}

// State decides whether a host is cordoned. It is pure. The zero value is a host in service.
type State struct {
	findings [sources]api.Cordon

	current  api.Cordon
	episodes int       // in a row
	returns  time.Time // when the last hold ends or has ended
}

// Find records what a source finds. An empty cause means that it finds nothing wrong.
func (s *State) Find(source Source, finding api.Cordon) { s.findings[source] = finding }

// Step returns the cordon at a time, and when to call again without a new finding. That may be the zero time.
func (s *State) Step(now time.Time, limits Limits) (current api.Cordon, wake time.Time) {
	finding := s.worstFinding()
	wasUnfit := s.current.Cause != "" && s.current.Cause != topology.CordonReturning

	switch {
	case limits.Off:
		s.current = api.Cordon{}
	case finding.Cause != "" && (s.current.Cause != "" || !limits.Frozen):
		if !wasUnfit {
			s.beginEpisode(now)
		}
		s.current = finding
	case wasUnfit:
		s.current = api.Cordon{Cause: topology.CordonReturning}
		s.returns = now.Add(min(firstHold<<min(s.episodes-1, 16), longestHold))
	case !now.Before(s.returns):
		s.current = api.Cordon{}
	}

	if s.current.Cause == topology.CordonReturning {
		wake = s.returns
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

func (s *State) beginEpisode(now time.Time) {
	if now.Sub(s.returns) >= relapseWithin {
		s.episodes = 0
	}
	s.episodes++
}
