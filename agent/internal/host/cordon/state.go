// Package cordon takes this host out of service while it is unhealthy, and returns it to service afterwards. There are three
// triggers: disk writes fail, other hosts cannot reach this one, or a reflex rule asks for a cordon. The cordon state is
// kept only in memory, so that cordoning works even with a broken disk. The agent gossips that state to the other hosts and
// includes it in its reports to the leader.
package cordon

import (
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/doubling"
)

// Source identifies a health check that can cordon this host. If several checks fail, the first in the list below is
// reported as the cause.
type Source int

// The sources that can find a host unfit, in order of precedence.
const (
	Disk Source = iota
	Witnesses
	Rules
	numSources
)

// These constants set the back-off for a flapping host. After it recovers, a host stays cordoned for firstHold. The wait
// doubles with each relapse, up to longestHold. It is reset once the host has been back in service for relapseWithin.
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
	faults [numSources]api.Cordon

	current   api.Cordon
	episodes  int       // number of cordons in a row, each within relapseWithin of the previous one
	holdUntil time.Time // end of the latest wait between the host's recovery and its return to service
}

// SetFault records the latest result of one health check. A fault with an empty cause means that the check passes.
func (s *State) SetFault(source Source, fault api.Cordon) { s.faults[source] = fault }

// UpdateCordon decides whether the host is cordoned at the given time, and returns the cordon state. While a recovered host waits to
// return to service, recheckAt is the time at which to call UpdateCordon again. Otherwise it is zero.
func (s *State) UpdateCordon(now time.Time, limits Limits) (current api.Cordon, recheckAt time.Time) {
	fault := s.highestPriorityCordon()
	wasUnfit := s.current.Cause != "" && s.current.Cause != topology.CordonReturning

	switch {
	case limits.Off:
		s.current = api.Cordon{}
	case fault.Cause != "" && (s.current.Cause != "" || !limits.Frozen):
		if !wasUnfit {
			s.countConsecutiveCordon(now)
		}
		s.current = fault
	case wasUnfit:
		s.current = api.Cordon{Cause: topology.CordonReturning}
		s.holdUntil = now.Add(doubling.Nth(s.episodes-1, firstHold, longestHold))
	case !now.Before(s.holdUntil):
		s.current = api.Cordon{}
	}

	if s.current.Cause == topology.CordonReturning {
		recheckAt = s.holdUntil
	}
	return s.current, recheckAt
}

func (s *State) highestPriorityCordon() api.Cordon {
	for _, fault := range s.faults {
		if fault.Cause != "" {
			return fault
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
