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
	// Pause stops all processes of a copy and of the commands beside it, but never its keeper.
	// It first waits for an earlier pause of the copy, and for a start or stop in progress; ctx
	// bounds only the call. Pause may overlap with any other call, but must come after Adopt.
	//
	// The pause ends with resume, after limit whatever becomes of the agent, or when the copy
	// exits or is started, stopped or purged. Exec and Attach wait for its end. resume returns
	// an error unless the pause has held until then; later calls return the same.
	//
	// A copy that does not run, or is unknown, can be paused too.
	Pause(ctx context.Context, id CopyID, limit time.Duration) (resume func() error, err error)
}
