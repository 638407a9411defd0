package workload

import "context"

// End is the exit of a job that ended while no agent ran.
type End struct {
	Instance Instance // its Pid may have been reused
	Exit     Exit
}

// Ends is an optional interface of a Driver that keeps the exits of jobs (Spec.Once) until
// the agent has saved them. A success then counts even if no agent ran at the time. Its
// methods may be called from any goroutine.
type Ends interface {
	// Ended returns the last kept exit of each copy that Adopt did not find running. It is
	// called once, after Adopt.
	Ended() []End
	// Forget discards a copy's kept exit. It does not block, and does not affect a running
	// instance.
	Forget(id CopyID)
}

// Knows reports whether m already accounts for the exit of instance i: it was saved after that exit was emitted and counted.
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
	// Release frees those resources for a copy that does not run. Its directory and its output
	// stay, and a later Start prepares it again.
	Release(ctx context.Context, id CopyID) error
}
