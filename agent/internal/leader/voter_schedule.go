package leader

import (
	"time"

	"github.com/ganglion-mesh/ganglion/internal/mesh"
)

const (
	// voterCheckInterval is how often the leader checks its set of voters while nothing happens.
	voterCheckInterval = time.Second
	// earlyVoterCheckInterval is the least time between two checks.
	earlyVoterCheckInterval = 25 * time.Millisecond
	// In a large mesh, both intervals grow to voterCheckPerHost for each host.
	voterCheckPerHost = time.Millisecond
	// earlyVoterChecksFor is how long the leader checks early after a step of its own.
	earlyVoterChecksFor = 2 * time.Second
)

// voterCheckSchedule decides when the leader checks its set of voters. A new voter takes several steps, and no event says
// that its server has caught up. So checks come early for a limited time after each step, and once after a change of members.
type voterCheckSchedule struct {
	pace           mesh.AdaptiveTiming
	lastCheck      time.Time
	membersChanged <-chan struct{} // closed if the members have changed since lastCheck
	earlyUntil     time.Time
}

// beginCheck reports whether a check is due, and records it. membersChanged is closed at the next change of members.
func (s *voterCheckSchedule) beginCheck(now time.Time, membersChanged <-chan struct{}) bool {
	interval := voterCheckInterval
	if s.isNextCheckEarly() {
		interval = earlyVoterCheckInterval
	}
	if now.Before(s.nextCheck(interval)) {
		return false
	}
	s.lastCheck, s.membersChanged = now, membersChanged
	return true
}

// expectNextStep records that the leader has changed the voters or ordered a server to start, or that a host begins to leave.
func (s *voterCheckSchedule) expectNextStep(now time.Time) {
	s.earlyUntil = now.Add(earlyVoterChecksFor)
}

// earlyCheckDue returns a channel that receives when an early check is due. It is nil if the next check is a regular one,
// for which the leader's loop runs often enough.
func (s *voterCheckSchedule) earlyCheckDue() <-chan time.Time {
	if !s.isNextCheckEarly() {
		return nil
	}
	return time.After(time.Until(s.nextCheck(earlyVoterCheckInterval)))
}

func (s *voterCheckSchedule) isNextCheckEarly() bool {
	select {
	case <-s.membersChanged:
		return true
	default:
		return s.lastCheck.Before(s.earlyUntil)
	}
}

func (s *voterCheckSchedule) nextCheck(interval time.Duration) time.Time {
	return s.lastCheck.Add(max(s.pace.ScaleByLoad(interval), s.pace.ScaleByHostCount(voterCheckPerHost)))
}
