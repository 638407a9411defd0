//go:build linux

package pauses

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/workload"
)

// Copy is a driver's description of one copy that is to be paused.
type Copy struct {
	Gate *Gate
	// Describe adds the copy's own processes to the pause request. The request already lists any commands running in the
	// copy, such as health checks. Describe is called while no start or stop is in progress.
	Describe func(context.Context, *Task) error
}

// Pause implements workload.Pauser for both drivers. It starts one helper process that pauses all the given copies, and that
// resumes them within the time limit even if the agent dies.
func Pause(ctx context.Context, ids []workload.CopyID, limit time.Duration, start StartGuard, find func(workload.CopyID) (Copy, error)) (workload.Pause, error) {
	copies, names := make([]Copy, len(ids)), make([]string, len(ids))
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
func (h *activePause) run(ctx context.Context, copies []Copy, limit time.Duration, start StartGuard, begun func(workload.Pause)) error {
	tasks := make([]Task, len(copies))
	for i, c := range copies {
		commands, open, err := c.Gate.acquireForPause(ctx, h)
		if err != nil {
			return fmt.Errorf("wait for a start, a stop or another pause: %w", err)
		}
		defer open()
		tasks[i].Parts = commands
	}

	var err error
	all := Task{Limit: limit}
	for i := 0; i < len(copies) && err == nil; i++ {
		err = copies[i].Describe(ctx, &tasks[i])
		all.add(tasks[i])
	}
	if err == nil {
		err = runTask(ctx, start, all, begun)
	}
	if why := context.Cause(ctx); why != nil && !errors.Is(why, errReleased) {
		return why
	}
	return err
}

// runTask keeps the requested processes paused until ctx ends. If there are none, it just waits, without starting the helper
// process that normally does the pausing.
func runTask(ctx context.Context, start StartGuard, task Task, begun func(workload.Pause)) error {
	if task.First.Pid != 0 || slices.ContainsFunc(task.Parts, func(p Part) bool { return !p.isEmpty() }) {
		return pauseWithGuard(ctx, start, task, begun)
	}
	limit := time.NewTimer(task.Limit)
	defer limit.Stop()
	begun(workload.Pause{Began: time.Now(), Pids: []int{}})
	select {
	case <-ctx.Done():
		return nil
	case <-limit.C:
		return workload.ErrPauseLimit
	}
}
