package workload

import "time"

// A start makes progress while it uses more than these rates, averaged over Policy.Deadline. The timers, heartbeats and
// answers to probes of an idle program stay below them.
const (
	progressCPUShare    = 100      // one part in this many of a core
	progressIOPerSecond = 16 << 10 // bytes
)

// maxReadingInterval is the longest time between two readings of a starting copy's activity.
const maxReadingInterval = time.Second

// startup follows one instance from its start until it is first ready. It decides whether the checks spare the instance,
// which they do during run.before and during the start of a copy with data, unless it stalls. The zero value spares nothing.
type startup struct {
	phase   startupPhase
	began   time.Time // of the phase
	due     time.Time // of the next reading; zero if none is needed
	data    bool      // the copy has data
	stalled bool      // the phase has made no progress for Policy.Deadline

	last         Activity  // the latest reading
	lastProgress time.Time // when the phase began, or last completed a unit of work
	cpu          time.Duration
	io           int64 // cpu and io are the work since lastProgress
}

type startupPhase int

const (
	phaseOver    startupPhase = iota // the instance has been ready
	phaseBefore                      // run.before runs, or no reading has shown its end
	phaseCommand                     // the command runs
)

// newStartup begins to follow an instance that was just started or adopted.
func newStartup(now time.Time, p Policy) startup {
	s := startup{phase: phaseCommand, began: now, lastProgress: now, data: p.Data}
	switch {
	case p.Before:
		s.phase, s.due = phaseBefore, now
	case p.Deadline > 0 && (len(p.Checks) > 0 || p.Routed):
		s.due = now.Add(firstProbeInterval)
	}
	return s
}

// takeDueReading reports whether the activity must be read now, and schedules the next reading.
func (s *startup) takeDueReading(now time.Time) bool {
	if s.due.IsZero() || now.Before(s.due) {
		return false
	}
	s.due = now.Add(min(max(now.Sub(s.began)/2, firstProbeInterval), maxReadingInterval))
	return true
}

// recordReading records the instance's activity, and reports whether run.before has just ended.
func (s *startup) recordReading(now time.Time, r ActivityRead, deadline time.Duration) (commandBegan bool) {
	if s.phase == phaseOver {
		return false
	}
	if r.Err == nil {
		s.cpu, s.io = s.cpu+max(r.CPU-s.last.CPU, 0), s.io+max(r.IO-s.last.IO, 0)
		s.last, s.data = r.Activity, s.data || r.Data
		if commandBegan = s.phase == phaseBefore && !r.Before; commandBegan {
			s.phase, s.began, s.stalled = phaseCommand, now, false
		}
	}

	if commandBegan || s.cpu >= deadline/progressCPUShare || float64(s.io) >= deadline.Seconds()*progressIOPerSecond {
		s.lastProgress, s.cpu, s.io = now, 0, 0
	}
	if s.stalled = s.stalled || now.Sub(s.lastProgress) >= deadline; s.stalled && s.phase == phaseCommand {
		s.due = time.Time{}
	}
	return commandBegan
}

// sparedByChecks reports whether failed probes do not count now.
func (s *startup) sparedByChecks() bool {
	return !s.stalled && (s.phase == phaseBefore || s.phase == phaseCommand && s.data)
}

// hasLostSparing reports whether the checks would spare the instance if it had not stalled.
func (s *startup) hasLostSparing() bool { return s.stalled && (s.phase == phaseBefore || s.data) }

// suspendsProbes reports whether probes are pointless now, because the command has not begun. Those of a stalled
// run.before are what ends it.
func (s *startup) suspendsProbes() bool { return s.phase == phaseBefore && !s.stalled }

// extendsDeadline reports whether the leader must wait for the instance beyond update.deadline. After run.before, a
// command without data has the whole deadline for itself.
func (s *startup) extendsDeadline(p Policy) bool {
	return s.sparedByChecks() || p.Before && s.phase == phaseCommand && !s.stalled
}

// beginWatching begins to track the health and the start of a new or adopted instance.
func (s *Supervisor) beginWatching(now time.Time, p Policy, adopted bool) {
	s.health, s.startup = newHealthTracker(now, p, adopted), newStartup(now, p)
	s.health.wasReady = s.wasReady && !adopted
	if !adopted {
		s.ports = portWait{active: p.Routed}
	}
}

// onActivityRead records a reading. The grace period of the checks begins when run.before has ended.
func (s *Supervisor) onActivityRead(now time.Time, r ActivityRead) {
	if s.inst == nil || s.desired == nil {
		return
	}
	p, sawBefore := s.desired.Policy, s.startup.last.Before
	if !r.Data && !r.Before && !s.startup.data {
		r.CPU, r.IO = 0, 0 // the work of a command without data earns it no time
	}
	if s.startup.recordReading(now, r, p.Deadline) && sawBefore {
		s.health, s.emittedUnhealthy = newHealthTracker(now, p, false), false
		s.health.wasReady = s.wasReady
	}
}

// isSlowStart reports whether the copy would be unhealthy by now if the checks did not spare it. A long wait for its
// routed ports counts too.
func (s *Supervisor) isSlowStart() bool {
	return s.inst != nil && s.inst.Spec.Generation == s.generation && s.startup.sparedByChecks() &&
		(s.health.hasExcusedTooManyFailures() || s.awaitsPorts() && s.ports.long)
}
