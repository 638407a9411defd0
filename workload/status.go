package workload

import "time"

// Status is a Supervisor's view of its copy.
type Status struct {
	State      State
	Instance   *Instance // nil: the copy does not run. Read-only
	Generation uint64    // being worked on
	Born       time.Time // when the work on it began
	Starts     int       // of that generation
	Ready      bool
	ReadySince time.Time // zero if not ready
	Selected   []string  // the ports whose checks select it, if it is ready
	Failed     bool      // this generation cannot work as it is
	SlowStart  bool      // it would have failed its checks, but for Policy.Patient
	Completed  uint64    // the last generation that ran to completion; 0: none
	PortTaken  bool      // a dynamic port is held by something else
	Failures   int       // consecutive failures of the check that has failed longest
	Timeouts   int       // how many of the latest failures were timeouts
	Doubt      string    // why a copy that is ready, or was when it was adopted, may not serve
	Crashes    Crashes
	Lapse      Lapse  // the generation's longest since the agent started; zero: none
	Why        string // why it does not run, or is not ready; empty if it is
	OOM        OOM    // of the generation's last run that ended, also while the next one runs
}

// Lapse records that a ready copy exited by itself or failed its checks.
type Lapse struct {
	After time.Duration // how long the copy had been continuously ready
	Why   string
}

// record notes that a ready copy stopped being ready at now. It keeps the lapse that
// ended the longest time of being ready.
func (l *Lapse) record(now, readySince time.Time, why string) {
	if after := now.Sub(readySince); !readySince.IsZero() && after >= l.After {
		*l = Lapse{after, why}
	}
}

// Status returns the current status.
func (s *Supervisor) Status() Status {
	st := Status{
		State:      s.state(),
		Instance:   s.inst,
		Generation: s.generation,
		Born:       s.born,
		Starts:     s.starts,
		Ready:      !s.readySince.IsZero() && s.inFlight != StateStopping,
		ReadySince: s.readySince,
		Failed:     s.failure.bad,
		SlowStart:  s.startsSlowly(),
		Completed:  s.completed,
		PortTaken:  s.failure.port,
		Lapse:      s.lapse,
		Why:        s.why,
		OOM:        s.oom,
		Crashes:    s.backoff.crashes(),
	}
	if s.inst != nil {
		st.Failures, st.Timeouts = s.health.failures()
		st.Doubt = s.health.doubt()
	}
	if st.Ready {
		st.Selected = s.health.selected()
	}
	switch {
	case s.inFlight == StateStopping:
		st.Why = s.stopWhy
	case s.want != nil && s.want.Stopped != "":
		st.Why = s.want.Stopped
	case s.hasCompleted() && s.want.Policy.MayEnd:
		st.Why = "done: " + st.Why
	case s.inst != nil && !st.Ready && st.Why == "":
		st.Why = s.health.waiting()
	}
	return st
}

// Done reports whether the copy is neither wanted nor running, so that supervision can
// end.
func (s *Supervisor) Done() bool {
	return s.decided && s.want == nil && s.inst == nil && s.inFlight == ""
}

func (s *Supervisor) state() State {
	switch {
	case s.inFlight != "":
		return s.inFlight
	case s.inst != nil:
		return StateRunning
	case s.want == nil || s.want.Stopped != "" || s.hasCompleted():
		return StateStopped
	case s.failure.state != "":
		return s.failure.state
	}
	return StatePending
}

// wake returns when the next Step is due if no input arrives.
func (s *Supervisor) wake(now time.Time) (at time.Time) {
	switch {
	case s.inFlight != "" || !s.decided:
		return at
	case s.inst == nil:
		if s.want != nil && s.want.Stopped == "" && !s.final() && !s.held {
			at = s.retryAt
		}
		return at
	}
	if s.retryAt.After(now) { // a stop has just failed: nothing else matters
		return s.retryAt
	}
	at = s.health.wake(now)
	if s.want != nil {
		at = earlier(at, s.run.deadline(s.want.Policy, s.freeze))
	}
	if s.want != nil && !s.readySince.IsZero() {
		if stable := s.readySince.Add(s.want.Policy.Stable); stable.After(now) {
			at = earlier(at, stable)
		}
	}
	return at
}
