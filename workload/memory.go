package workload

import (
	"slices"
	"time"
)

// Memory is the part of a Supervisor's state that the agent saves, because no driver can restore it. With it, the back-off
// and the success of a job survive a restart of the agent.
type Memory struct {
	Generation uint64
	Up         bool        // an instance of the generation is running
	Token      uint64      // the fencing token of the instance's lease; 0: none
	Starts     int         // how often the generation was started
	Began      time.Time   // when the running instance of a job began; zero: none
	Tries      int         // failed runs of a job
	GaveUp     bool        // the job is not tried again
	Failed     bool        // this generation of the copy has failed, and cannot work without a change
	Streak     int         // restarts since the last stable period
	Restarts   []time.Time // the times of the last restarts, for the restart window; read-only
	RetryAt    time.Time   // when the back-off ends; zero: none
	Why        string      // why the copy does not run
	OOM        OOM         // details of the OOM kill, if that is what ended the copy's last run
	Held       bool        // the copy has exited, and an operator has suspended restarts (ganglion freeze --hard)
	Completed  uint64      // the last generation that ran to completion; 0: none
	// ReloadedFrom and Version are set if the running process was reloaded instead of restarted. Drivers do not record
	// reloads, so they are saved here. ReloadedFrom is the generation with which the process started. Version is the app
	// version that it runs now.
	ReloadedFrom uint64
	Version      string
	// Begun ensures that a job without retries starts at most once. It holds the last generation for which a start was
	// attempted. The caller sets and saves it before the start, so that it survives a reboot. The Supervisor never sets it.
	Begun uint64
}

// Memory returns the state to save.
func (s *Supervisor) Memory() Memory {
	m := Memory{
		Generation: s.generation, Up: s.inst != nil && s.inst.Spec.Generation == s.generation,
		Starts: s.starts, Tries: s.tries, GaveUp: s.gaveUp, Failed: s.failure.generationFailed,
		Streak: s.backoff.streak, Restarts: s.backoff.history, Completed: s.completed,
	}
	if s.inst == nil {
		m.RetryAt, m.Why, m.OOM, m.Held = s.retryAt, s.why.text, s.oom, s.heldByFreeze
	} else if l := s.inst.Spec.Lease; l != nil {
		m.Token = l.Token
	}
	if m.Up {
		m.Began = s.run.began
	}
	if m.Up && s.reload.from != 0 {
		m.ReloadedFrom, m.Version = s.reload.from, s.inst.Spec.Version
	}
	return m
}

// Equal reports whether two saved supervisor states are equal.
func (m Memory) Equal(o Memory) bool {
	same := slices.EqualFunc(m.Restarts, o.Restarts, time.Time.Equal) && m.RetryAt.Equal(o.RetryAt) && m.Began.Equal(o.Began)
	m.Restarts, o.Restarts, m.RetryAt, o.RetryAt = nil, nil, time.Time{}, time.Time{}
	return same && m.equalScalars(o)
}

func (m Memory) equalScalars(o Memory) bool {
	return m.Generation == o.Generation && m.Up == o.Up && m.Token == o.Token && m.Starts == o.Starts && m.Tries == o.Tries && m.GaveUp == o.GaveUp &&
		m.Failed == o.Failed && m.Streak == o.Streak && m.Why == o.Why && m.OOM == o.OOM && m.Held == o.Held && m.Completed == o.Completed &&
		m.ReloadedFrom == o.ReloadedFrom && m.Version == o.Version
}

// restoreSavedState restores the state that the agent saved before it restarted. If the copy was running then and is gone
// now, it counts as having exited with unknown status. A singleton is restarted even without the agent while its lease
// lasts. So if a singleton is gone, its lease is taken to have expired.
func (s *Supervisor) restoreSavedState(now time.Time, out *Output) {
	m := s.recalled
	s.recalled = Memory{}

	// A job that may start only once, and whose run was interrupted, has failed for good.
	if m.Begun == s.generation && m.Begun != 0 && s.inst == nil && !s.hasCompleted() && (m.Generation != s.generation || !m.GaveUp && !m.Up) {
		s.gaveUp, s.failure = true, failureState{state: StateFailed, generationFailed: true}
		s.why = reason{text: "its host or agent went down during the run, and restart.limit = 0 allows no other try"}
		s.emitNeedsHuman(now, out)
		return
	}

	if m.Generation != s.generation {
		if s.want.Policy.MayEnd { // a service that has exited with 0 runs again after a reboot, unlike a job
			s.completed = 0
		}
		return
	}

	s.backoff = backoff{streak: m.Streak, history: slices.Clone(m.Restarts)}
	s.tries, s.gaveUp, s.failure.generationFailed = m.Tries, m.GaveUp, m.Failed
	if s.inst != nil {
		if s.inst.Start == m.Starts {
			s.run.began = m.Began
		}
		return
	}

	// No instance was adopted: continue from the saved state.
	s.starts, s.why, s.oom = m.Starts, parseSavedReason(m.Why), m.OOM
	switch {
	case s.hasCompleted():
	case s.gaveUp:
		s.failure = failureState{state: StateFailed, generationFailed: true}
	case m.Up && m.Token != 0 && s.want.Stopped == "":
		out.emit(Note{Kind: NoteFenced, Instance: m.instance(s.want.Version), Exit: Exit{At: now}})
		s.restartCause, s.exitAt, s.why, s.failure.state = NoteFenced, now, reason{text: fencedReason}, StatePending
	case m.Up && s.want.Stopped == "":
		out.emit(Note{Kind: NoteExited, Instance: m.instance(s.want.Version), Exit: Exit{At: now}})
		s.restartCause, s.exitAt, s.why = NoteExited, now, exitReason("ended while no agent watched, how is not known")
		s.countFailure(now, out)
	case m.Held:
		s.failure.state, s.restartCause = StateBackoff, NoteExited
	case m.RetryAt.After(now):
		s.retryAt, s.failure.state, s.restartCause = m.RetryAt, StateBackoff, NoteExited
	}
}

// instance describes the process that was running when this state was saved. Only its version, generation, start number and
// fencing token are filled in.
func (m Memory) instance(version string) Instance {
	spec := Spec{Version: version, Generation: m.Generation}
	if m.Token != 0 {
		spec.Lease = &Lease{Token: m.Token}
	}
	return Instance{Spec: spec, Start: m.Starts}
}
