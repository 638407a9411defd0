package workload

import "strings"

// RunEnd says how the only run of a copy with Policy.Never has ended under an earlier generation, on any host.
type RunEnd struct {
	Done bool // it exited with 0
	Why  string
}

// donePrefix begins the status text of a copy that is done.
const donePrefix = "done: "

// takeOverEndedRun keeps the current generation from starting, because the copy has had its run.
func (s *Supervisor) takeOverEndedRun(end RunEnd) {
	s.why, s.restartCause = reason{text: strings.TrimPrefix(end.Why, donePrefix)}, ""
	if end.Done || s.completed == s.generation {
		s.completed = s.generation
		return
	}
	s.gaveUp, s.failure = true, failureState{state: StateFailed, generationFailed: true}
}
