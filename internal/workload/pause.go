package workload

import (
	"context"
	"errors"
	"time"
)

// ErrPauseLimit is the error of a pause that ended because it reached its time limit.
var ErrPauseLimit = errors.New("the pause has reached its limit")

// Pauser is a Driver that can pause copies, so that their files can be read as of one instant.
type Pauser interface {
	// Pause freezes all processes of the given copies together, including commands that run in their environment. The helper
	// process that enforces a singleton's lease keeps running. Pause first waits for other pauses, starts and stops of these
	// copies, and does its slow preparation before it freezes anything. The ids must be sorted, to prevent a deadlock. ctx
	// bounds only the call, not the pause. Pause may be called at any time after Adopt.
	//
	// The pause ends when Resume is called, or when one of the copies exits or is started, stopped or purged. It also ends
	// after the time limit, even if the agent dies. Calls of Exec and Attach wait until it has ended.
	//
	// It is not an error to include a copy that is stopped, or that the driver has never started.
	Pause(ctx context.Context, ids []CopyID, limit time.Duration) (Pause, error)
}

// Pause describes a pause of copies that is in effect.
type Pause struct {
	// Began is when the first process was frozen, or zero if that is not known. The pause's maximum duration is measured
	// from this time.
	Began time.Time
	// Pids are all paused processes. Nil: they are not known.
	Pids []int
	// Resume ends the pause. It returns an error if the pause had already ended; later calls return the same result.
	Resume func() error
}
