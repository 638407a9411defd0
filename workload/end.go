package workload

import "context"

// End is the exit of a job that ended while no agent ran.
type End struct {
	Instance Instance // the instance that exited; another process may have its Pid by now
	Exit     Exit
}

// Ends is an optional interface of a Driver that stores the exit statuses of jobs until the agent has saved them. A job that
// finishes while the agent is down therefore does not lose its result. Its methods may be called from any goroutine.
type Ends interface {
	// Ended returns the last stored exit status of each copy that Driver.Adopt did not find running. It is called once,
	// after Adopt.
	Ended() []End
	// Forget discards a copy's stored exit status. It does not block, and does not affect a running instance.
	Forget(id CopyID)
}

// Knows reports whether the exit of instance i was already handled when this state was saved. If so, the exit must not be
// reported or counted again.
func (m Memory) Knows(i Instance) bool {
	g := i.Spec.Generation
	switch {
	case m.Completed >= g, m.Generation > g:
		return true
	case m.Generation < g:
		return false
	}
	return m.Starts > i.Start || m.Starts == i.Start && !m.Up
}

// Releaser is an optional interface of a Driver that holds resources between the starts of a
// copy, to restart it faster.
type Releaser interface {
	// Release frees the resources that the driver holds for a fast restart of a stopped copy. The copy's directory and
	// output stay, and a later Start prepares it again.
	Release(ctx context.Context, id CopyID) error
}
