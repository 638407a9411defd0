//go:build linux

package process

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/helperproc"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/pauses"
)

// pausedFile is a file that exists in a copy's record directory while the copy is paused. Without it, the next agent could
// not distinguish a pause from an operator's SIGSTOP or cgroup freeze.
const pausedFile = "paused"

// Pause implements workload.Pauser.
func (d *Driver) Pause(ctx context.Context, ids []workload.CopyID, limit time.Duration) (workload.Pause, error) {
	return pauses.Pause(ctx, ids, limit, d.startPauseHelperProcess, d.pauseTarget)
}

func (d *Driver) pauseTarget(id workload.CopyID) (pauses.PausableCopy, error) {
	s, err := d.getOrCreateCopyState(id)
	if err != nil {
		return pauses.PausableCopy{}, err
	}
	return pauses.PausableCopy{Gate: &s.pauseLock, Describe: func(_ context.Context, task *pauses.Request) error {
		s.mu.Lock()
		defer s.mu.Unlock()
		for _, mark := range s.orphans {
			task.Parts = append(task.Parts, pauses.ProcessSet{Mark: NonceVar + "=" + mark})
		}
		if s.live == nil {
			return nil
		}
		task.Parts = append(task.Parts, s.live.processesToPause()) // a copy that has exited may have left processes
		first := s.latest.Load()
		if first == nil || s.live.gone.Load() {
			return nil
		}
		task.Records = []string{filepath.Join(d.dirs.recordDir(id), pausedFile)}
		return task.SetMainProcess(*first)
	}}, nil
}

// processesToPause returns how the pause helper can find this handle's processes: by cgroup if there is one, and otherwise
// by pid and environment variable.
func (h *handle) processesToPause() pauses.ProcessSet {
	mark := NonceVar + "=" + h.runNonce
	switch {
	case h.cgroup != "":
		return pauses.ProcessSet{Group: h.cgroup}
	case h.group.cg != nil:
		return pauses.ProcessSet{Group: h.group.cg.Path}
	case h.isLeaseKeeper && !h.gone.Load():
		return pauses.ProcessSet{Mark: mark, Keeper: h.process()}
	}
	return pauses.ProcessSet{Mark: mark, Leader: h.process()}
}

func (h *handle) process() pauses.Process {
	return pauses.Process{Pid: h.inst.Pid, Start: h.inst.StartTime}
}

// startPauseHelperProcess starts the helper process that pauses and resumes copies; it implements pauses.StartHelperFunc. The helper runs
// in the agent's own cgroup. Killing that cgroup cannot leave copies paused, because their cgroups are nested in it and die
// too.
func (d *Driver) startPauseHelperProcess(_ context.Context, socket *os.File) (kill func(), err error) {
	if len(d.cfg.Guard) == 0 {
		return nil, workload.ErrNoHelpers
	}
	cmd := helperproc.Command(d.cfg.Guard)
	cmd.Stdin = socket
	if err := cmd.Start(); err != nil {
		return nil, fmt.Errorf("execute %s: %w", cmd.Path, err)
	}
	kill = func() { _ = cmd.Process.Kill() }
	if reap := func() { _ = cmd.Wait() }; !d.goUnlessClosed(reap) {
		kill()
		reap()
		return nil, ErrClosed
	}
	return kill, nil
}

// interruptPause ends any pause of the copy, and blocks new pauses until the returned function is called.
func (d *Driver) interruptPause(id workload.CopyID, cause error) (done func()) {
	s, err := d.getOrCreateCopyState(id)
	if err != nil {
		return func() {} // Close has ended all pauses
	}
	return s.pauseLock.ResumeAndBlockPauses(cause)
}

// resumeIfLeftPaused resumes an adopted copy that the previous agent paused and never resumed. That happens if both the
// agent and its pause helper process were killed.
func (h *handle) resumeIfLeftPaused(cgroup string) {
	if os.Remove(filepath.Join(h.driver.dirs.recordDir(h.inst.Spec.ID), pausedFile)) == nil {
		pauses.ProcessSet{Group: cgroup, Mark: NonceVar + "=" + h.runNonce, Leader: h.process()}.Resume()
	}
}
