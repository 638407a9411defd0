package workload

import "context"

// End is the exit of a job that ended while no agent ran.
type End struct {
	Instance Instance // the instance that exited; another process may have its Pid by now
	Exit     Exit
}

// Ends is an optional interface of a Driver that keeps the exit statuses of jobs (Spec.Once) until the agent has saved them.
// A job's success then counts even if no agent ran at the time. Its methods may be called from any goroutine.
type Ends interface {
	// Ended returns the last stored exit status of each copy that Driver.Adopt did not find running. It is called once,
	// after Adopt.
	Ended() []End
	// Forget discards a copy's stored exit status. It does not block, and does not affect a running instance.
	Forget(id CopyID)
}

// Knows reports whether the saved supervisor state m already accounts for the exit of instance i, because it was saved after
// that exit was reported and counted.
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
