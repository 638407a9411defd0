package workload

import (
	"slices"
	"time"
)

// SavedState is the part of a Supervisor's state that the agent saves, because no driver can restore it. With it, the back-off
// and the success of a job survive a restart of the agent.
type SavedState struct {
	Generation  uint64
	Up          bool        // an instance of the generation is running
	WasReady    bool        // that instance has been ready, so its start is over
	AwaitsPorts bool        // that instance has not yet accepted a connection at each routed port
	Token       uint64      // the fencing token of the instance's lease; 0: none
	Starts      int         // how often the generation was started
	Began       time.Time   // when the running instance of a job began; zero: none
	Tries       int         // failed runs of a job
	GaveUp      bool        // the job is not tried again
	Failed      bool        // this generation of the copy has failed, and cannot work without a change
	Streak      int         // restarts since the last stable period
	Restarts    []time.Time // the times of the last restarts, for the restart window; read-only
	RetryAt     time.Time   // when the back-off ends; zero: none
	Why         string      // why the copy does not run
	OOM         OOM         // details of the OOM kill, if that is what ended the copy's last run
	Held        bool        // the copy has exited, and an operator has suspended restarts (ganglion freeze --hard)
	Completed   uint64      // the last generation that ran to completion; 0: none
	// ReloadedFrom and Version are set if the running process was reloaded instead of restarted. Drivers do not record
	// reloads, so they are saved here. ReloadedFrom is the generation with which the process started. Version is the app
	// version that it runs now.
	ReloadedFrom uint64
	Version      string
	// Begun ensures that a copy without retries starts at most once. It holds the last generation for which a start was
	// attempted. The caller sets and saves it before the start, so that it survives a reboot. The Supervisor never sets it.
	Begun uint64
}

// StateToSave returns the state to save.
func (s *Supervisor) StateToSave() SavedState {
	m := SavedState{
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
		m.Began, m.WasReady, m.AwaitsPorts = s.run.began, s.startup.phase == phaseOver, s.awaitsPorts()
	}
	if m.Up && s.reload.from != 0 {
		m.ReloadedFrom, m.Version = s.reload.from, s.inst.Spec.Version
	}
	return m
}

// Equal reports whether two saved supervisor states are equal.
func (s SavedState) Equal(o SavedState) bool {
	same := slices.EqualFunc(s.Restarts, o.Restarts, time.Time.Equal) && s.RetryAt.Equal(o.RetryAt) && s.Began.Equal(o.Began)
	s.Restarts, o.Restarts, s.RetryAt, o.RetryAt = nil, nil, time.Time{}, time.Time{}
	return same && s.equalScalars(o)
}

func (s SavedState) equalScalars(o SavedState) bool {
	return s.Generation == o.Generation && s.Up == o.Up && s.Token == o.Token && s.Starts == o.Starts && s.Tries == o.Tries && s.GaveUp == o.GaveUp &&
		s.Failed == o.Failed && s.Streak == o.Streak && s.Why == o.Why && s.OOM == o.OOM && s.Held == o.Held && s.Completed == o.Completed &&
		s.WasReady == o.WasReady && s.AwaitsPorts == o.AwaitsPorts && s.ReloadedFrom == o.ReloadedFrom && s.Version == o.Version
}

// restoreSavedState restores the state that the agent saved before it restarted. If the copy was running then and is gone
// now, it counts as having exited with unknown status. A singleton is restarted even without the agent while its lease
// lasts. So if a singleton is gone, its lease is taken to have expired.
func (s *Supervisor) restoreSavedState(now time.Time, out *Output) {
	saved := s.savedState
	s.savedState = SavedState{}

	// A copy that may start only once, and whose run was interrupted, has failed for good.
	startsOnce := s.desired.Policy.outlastsBoots()
	if startsOnce && saved.Begun == s.generation && saved.Begun != 0 && s.inst == nil && !s.hasCompleted() && (saved.Generation != s.generation || !saved.GaveUp && !saved.Up) {
		s.gaveUp, s.failure = true, failureState{state: StateFailed, generationFailed: true}
		s.why = reason{text: "its host or agent went down during the run"}
		if s.desired.Policy.Once {
			s.why.text += ", and restart.limit = 0 allows no other try"
		}
		s.emitNeedsHuman(now, out)
		return
	}

	if saved.Generation != s.generation {
		if s.desired.Policy.MayEnd && !startsOnce { // a service that has exited with 0 runs again after a reboot, unlike a job
			s.completed = 0
		}
		return
	}

	s.backoff = backoff{streak: saved.Streak, history: slices.Clone(saved.Restarts)}
	s.tries, s.gaveUp, s.failure.generationFailed = saved.Tries, saved.GaveUp, saved.Failed
	if s.inst != nil {
		if s.inst.Start == saved.Starts {
			s.run.began = saved.Began
		}
		if s.inst.Start == saved.Starts && saved.WasReady {
			s.startup = startup{}
		}
		return
	}

	// No instance was adopted: continue from the saved state.
	s.starts, s.why, s.oom = saved.Starts, parseSavedReason(saved.Why), saved.OOM
	switch {
	case s.hasCompleted():
	case s.gaveUp:
		s.failure = failureState{state: StateFailed, generationFailed: true}
	case saved.Up && saved.Token != 0 && s.desired.Stopped == "":
		out.emitEvent(CopyEvent{Kind: NoteFenced, Instance: saved.lastRunningInstance(s.desired.Version), Exit: Exit{At: now}})
		s.restartCause, s.exitAt, s.why, s.failure.state = NoteFenced, now, reason{text: fencedReason}, StatePending
	case saved.Up && s.desired.Stopped == "":
		out.emitEvent(CopyEvent{Kind: NoteExited, Instance: saved.lastRunningInstance(s.desired.Version), Exit: Exit{At: now}})
		s.restartCause, s.exitAt, s.why = NoteExited, now, exitReason("ended while no agent watched, how is not known")
		s.countFailedRun(now, out)
	case saved.Held:
		s.failure.state, s.restartCause = StateBackoff, NoteExited
	case saved.RetryAt.After(now):
		s.retryAt, s.failure.state, s.restartCause = saved.RetryAt, StateBackoff, NoteExited
	}
}

// lastRunningInstance describes the process that was running when this state was saved. Only its version, generation, start number and
// fencing token are filled in.
func (s SavedState) lastRunningInstance(version string) Instance {
	spec := Spec{Version: version, Generation: s.Generation}
	if s.Token != 0 {
		spec.Lease = &Lease{Token: s.Token}
	}
	return Instance{Spec: spec, Start: s.Starts}
}
