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
	// Pause freezes all processes of the given copies, including commands that run in their environment, but never a keeper
	// process. They are frozen together, after all slow preparation is done. Pause first waits for earlier pauses of the
	// copies, and for starts or stops in progress. ctx bounds only the call, not the pause. Pause may overlap with any other
	// call, but must come after Adopt. ids must be sorted, which prevents a deadlock.
	//
	// The pause ends when Resume is called, or when one of the copies exits or is started, stopped or purged. It also ends
	// after the time limit, even if the agent dies. Calls of Exec and Attach wait until it has ended.
	//
	// A copy that does not run, or is unknown, can be paused too.
	Pause(ctx context.Context, ids []CopyID, limit time.Duration) (Pause, error)
}

// Pause describes a pause of copies that is in effect.
type Pause struct {
	// Began is when the first process was stopped. The limit counts from then. Zero: not known.
	Began time.Time
	// Pids are all paused processes. Nil: they are not known.
	Pids []int
	// Resume ends the pause. It returns an error if the pause had already ended; later calls return the same result.
	Resume func() error
}
