package workload

import "context"

// StoredExit is the exit of a job that ended while no agent ran.
type StoredExit struct {
	Instance Instance // the instance that exited; another process may have its Pid by now
	Exit     Exit
}

// ExitStatusStore is an optional interface of a Driver that stores the exit statuses of jobs until the agent has saved them. A job that
// finishes while the agent is down therefore does not lose its result. Its methods may be called from any goroutine.
type ExitStatusStore interface {
	// Ended returns the last stored exit status of each copy that Driver.Adopt did not find running. It is called once,
	// after Adopt.
	Ended() []StoredExit
	// Forget discards a copy's stored exit status. It does not block, and does not affect a running instance.
	Forget(id CopyID)
}

// HasRecordedExitOf reports whether the exit of instance i was already handled when this state was saved. If so, the exit must not be
// reported or counted again.
func (s SavedState) HasRecordedExitOf(i Instance) bool {
	g := i.Spec.Generation
	switch {
	case s.Completed >= g, s.Generation > g:
		return true
	case s.Generation < g:
		return false
	}
	return s.Starts > i.Start || s.Starts == i.Start && !s.Up
}

// RestartCacheReleaser is an optional interface of a Driver that holds resources between the starts of a
// copy, to restart it faster.
type RestartCacheReleaser interface {
	// Release frees the resources that the driver holds for a fast restart of a stopped copy. The copy's directory and
	// output stay, and a later Start prepares it again.
	Release(ctx context.Context, id CopyID) error
}
