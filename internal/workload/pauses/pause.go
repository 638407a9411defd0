//go:build linux

package pauses

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// PausableCopy is a driver's description of one copy that is to be paused.
type PausableCopy struct {
	Gate *PauseLock
	// Describe adds the copy's own processes to the pause request. The request already lists any commands running in the
	// copy, such as health checks. Describe is called while no start or stop is in progress.
	Describe func(context.Context, *Request) error
}

// Pause implements workload.Pauser for both drivers. It starts one helper process that pauses all the given copies, and that
// resumes them within the time limit even if the agent dies.
func Pause(
	ctx context.Context, ids []workload.CopyID, limit time.Duration, start StartHelperFunc, find func(workload.CopyID) (PausableCopy, error),
) (workload.Pause, error) {
	copies, names := make([]PausableCopy, len(ids)), make([]string, len(ids))
	for i, id := range ids {
		var err error
		if copies[i], err = find(id); err != nil {
			return workload.Pause{}, err
		}
		names[i] = id.String()
	}

	life, end := context.WithCancelCause(context.Background())
	h, begun := &activePause{end: end, ended: make(chan struct{})}, make(chan workload.Pause, 1)
	go func() {
		defer close(h.ended)
		defer end(nil)
		if err := h.run(life, copies, limit, start, func(p workload.Pause) { begun <- p }); err != nil {
			h.err = fmt.Errorf("pause %s: %w", strings.Join(names, ", "), err)
		}
	}()

	resume := func() error {
		end(errReleased)
		<-h.ended
		return h.err
	}
	select {
	case p := <-begun:
		p.Resume = resume
		return p, nil
	case <-ctx.Done():
		end(ctx.Err())
	case <-h.ended:
	}
	return workload.Pause{}, resume()
}

// run pauses the copies until ctx ends.
func (p *activePause) run(ctx context.Context, copies []PausableCopy, limit time.Duration, start StartHelperFunc, onPaused func(workload.Pause)) error {
	tasks := make([]Request, len(copies))
	for i, c := range copies {
		commands, release, err := c.Gate.acquireForPause(ctx, p)
		if err != nil {
			return fmt.Errorf("wait for a start, a stop or another pause: %w", err)
		}
		defer release()
		tasks[i].Parts = commands
	}

	var err error
	all := Request{Limit: limit}
	for i := 0; i < len(copies) && err == nil; i++ {
		err = copies[i].Describe(ctx, &tasks[i])
		all.merge(tasks[i])
	}
	if err == nil {
		err = pauseUntilCanceled(ctx, start, all, onPaused)
	}
	if why := context.Cause(ctx); why != nil && !errors.Is(why, errReleased) {
		return why
	}
	return err
}

// pauseUntilCanceled keeps the requested processes paused until ctx ends. If there are none, it just waits, without starting the helper
// process that normally does the pausing.
func pauseUntilCanceled(ctx context.Context, start StartHelperFunc, req Request, onPaused func(workload.Pause)) error {
	if req.First.Pid != 0 || slices.ContainsFunc(req.Parts, func(p ProcessSet) bool { return !p.isEmpty() }) {
		return pauseViaHelperProcess(ctx, start, req, onPaused)
	}
	limit := time.NewTimer(req.Limit)
	defer limit.Stop()
	onPaused(workload.Pause{Began: time.Now(), Pids: []int{}})
	select {
	case <-ctx.Done():
		return nil
	case <-limit.C:
		return workload.ErrPauseLimit
	}
}
