package workload

import "time"

// Status is a Supervisor's view of its copy.
type Status struct {
	State      State
	Instance   *Instance // the running instance, or nil; the caller must not modify it
	Generation uint64    // the generation that the supervisor is working on
	Born       time.Time // when the supervisor began to work on the current generation
	Starts     int       // how often the current generation has been started
	Ready      bool
	ReadySince time.Time // zero if not ready
	// Selected lists the role-specific ports whose traffic this copy gets, such as a database primary's port. A health check
	// decides that for each port. It is empty unless the copy is ready.
	Selected  []string
	Failed    bool   // this generation of the copy has failed, and cannot work without a change
	GaveUp    bool   // the copy has Policy.Never, and its run has failed
	Spared    bool   // the copy is starting, and update.deadline does not apply to it yet
	SlowStart bool   // the checks have failed too often, but spare the copy
	Completed uint64 // the last generation that ran to completion; 0: none
	PortTaken bool   // a dynamic port is held by something else
	Failures  int    // consecutive failures of the check that has failed longest
	Timeouts  int    // how many of the latest failures were timeouts
	Busy      bool   // a check has lately been answered late or slowly
	Doubt     string // why traffic should go to other copies, even if this one is not marked unhealthy yet
	Crashes   Crashes
	// Faults counts how often a run of this generation has ended by itself, failed its checks or timed out.
	Faults int
	// Lapse is zero unless a period of readiness has ended in a failure. It is reset by a new generation or an agent restart.
	Lapse      ReadinessLoss
	Why        string // why the copy does not run, or is not ready; empty if it is ready
	WhyIsExit  bool   // Why describes how the program exited
	WhyIsStart bool   // Why says why the program could not be started
	OOM        OOM    // set if this generation's last run was OOM-killed; stays set during the next run
}

// ReadinessLoss records that a ready copy exited by itself or failed its checks.
type ReadinessLoss struct {
	After     time.Duration // the longest time that the copy had been continuously ready before a failure
	Why       string        // the latest failure
	WhyIsExit bool          // Why describes how the program exited
}

// record records a failure of a copy. readySince is zero if the copy was not ready.
func (l *ReadinessLoss) record(now, readySince time.Time, why reason) {
	if !readySince.IsZero() {
		l.After = max(l.After, now.Sub(readySince))
	}
	if l.After > 0 {
		l.Why, l.WhyIsExit = why.text, why.isExit()
	}
}

// SlowAfter returns how long a probe of a check may take before the copy counts as busy. The check is an index in Policy.Checks.
func (s *Supervisor) SlowAfter(check int) time.Duration {
	if check >= len(s.health.checks) {
		return slowAfter
	}
	return s.health.checks[check].quickest + slowAfter
}

// Status returns the current status.
func (s *Supervisor) Status() Status {
	st := Status{
		State:      s.state(),
		Instance:   s.inst,
		Generation: s.generation,
		Born:       s.generationBegan,
		Starts:     s.starts,
		Ready:      !s.readySince.IsZero() && s.inFlight != StateStopping,
		ReadySince: s.readySince,
		Failed:     s.failure.generationFailed,
		SlowStart:  s.isSlowStart(),
		Completed:  s.completed,
		PortTaken:  s.failure.portTaken,
		Lapse:      s.readinessLoss,
		Why:        s.why.text,
		WhyIsExit:  s.why.isExit(),
		WhyIsStart: s.why.start,
		Faults:     s.faults,
		OOM:        s.oom,
		Crashes:    s.backoff.crashes(),
	}

	if s.inst != nil {
		st.Failures, st.Timeouts = s.health.longestFailureStreak()
		st.Doubt, st.Busy = s.health.trafficDivertReason(), s.health.isBusy()
	}
	if s.inst != nil && s.inst.Spec.Generation == s.generation && s.desired != nil {
		st.Spared = s.startup.extendsDeadline(s.desired.Policy)
	}
	st.GaveUp = s.gaveUp && st.State == StateFailed && s.desired.Policy.Never
	if st.Ready {
		st.Selected = s.health.portsPassingRoleCheck()
	}

	switch {
	case s.inFlight == StateStopping:
		st.Why, st.WhyIsExit = s.stopWhy, s.stopCause == NoteNeedsHuman // a job that is stopped at its timeout counts as exited
	case s.desired != nil && s.desired.Stopped != "":
		st.Why, st.WhyIsExit = s.desired.Stopped, false
	case s.hasCompleted() && s.desired.Policy.MayEnd:
		st.Why, st.WhyIsExit = donePrefix+st.Why, false
	case s.inst != nil && !st.Ready && st.Why == "":
		st.Why = s.startWaitReason()
	case s.inst != nil && st.WhyIsExit && s.awaitsPorts() && s.ports.long: // the exit of an earlier run no longer explains the wait
		st.Why, st.WhyIsExit = s.ports.why, false
	}
	return st
}

// startWaitReason returns why the running instance has not become ready yet, or "".
func (s *Supervisor) startWaitReason() string {
	if s.startup.phase == phaseBefore && s.startup.last.Before {
		return BeforeName + " is running"
	}
	if why := s.health.notReadyReason(); why != "" || !s.awaitsPorts() {
		return why
	}
	return s.ports.why
}

// Done reports whether the copy is neither wanted nor running, so that supervision can
// end.
func (s *Supervisor) Done() bool {
	return s.hasDesiredState && s.desired == nil && s.inst == nil && s.inFlight == ""
}

func (s *Supervisor) state() State {
	switch {
	case s.inFlight != "":
		return s.inFlight
	case s.inst != nil:
		return StateRunning
	case s.desired == nil || s.desired.Stopped != "" || s.hasCompleted():
		return StateStopped
	case s.failure.state != "":
		return s.failure.state
	}
	return StatePending
}

// nextWake returns when the next Step is due if no input arrives.
func (s *Supervisor) nextWake(now time.Time) (at time.Time) {
	switch {
	case s.inFlight != "" || !s.hasDesiredState:
		return at
	case s.inst == nil:
		if s.desired != nil && s.desired.Stopped == "" && !s.hasCompletedOrGivenUp() && !s.heldByFreeze {
			at = s.retryAt
		}
		return at
	}

	if s.retryAt.After(now) { // a stop has just failed, and nothing else is due before it is retried
		return s.retryAt
	}

	if at = s.startup.due; !s.startup.suspendsProbes() {
		at = earlier(at, s.health.nextWake(now))
	}
	if s.probesPorts() {
		at = earlier(at, s.ports.due)
	}
	if s.desired != nil {
		at = earlier(at, s.run.deadline(s.desired.Policy, s.freeze))
	}
	if s.desired != nil && !s.readySince.IsZero() {
		if stable := s.readySince.Add(s.desired.Policy.Stable); stable.After(now) {
			at = earlier(at, stable)
		}
	}
	return at
}
