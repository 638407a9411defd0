package workload

import (
	"context"
	"errors"
	"time"
)

// ErrPauseLimit is the cause of a pause that has reached its limit.
var ErrPauseLimit = errors.New("the pause has reached its limit")

// Pauser is a Driver that can pause copies, so that their files can be read as of one instant.
type Pauser interface {
	// Pause stops all processes of some copies and of the commands beside them, but never a keeper.
	// They stop together, after all slow work is done. Pause first waits for earlier pauses of the copies,
	// and for starts or stops in progress; ctx bounds only the call. It may overlap with any other
	// call, but must come after Adopt. ids are sorted, which prevents a deadlock.
	//
	// The pause ends with Resume, after limit whatever becomes of the agent, or when one of the copies
	// exits or is started, stopped or purged. Exec and Attach wait for its end.
	//
	// A copy that does not run, or is unknown, can be paused too.
	Pause(ctx context.Context, ids []CopyID, limit time.Duration) (Pause, error)
}

// Pause is a pause that has begun.
type Pause struct {
	// Began is when the first process was stopped. The limit counts from then. Zero: not known.
	Began time.Time
	// Pids are all paused processes. Nil: they are not known.
	Pids []int
	// Resume ends the pause. It returns an error unless the pause has held until then; later calls
	// return the same.
	Resume func() error
}
