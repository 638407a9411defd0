//go:build linux

package pauses

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/pause"
	"github.com/ganglion-mesh/ganglion/internal/priority"
	"github.com/ganglion-mesh/ganglion/workload"
	"github.com/ganglion-mesh/ganglion/workload/bootclock"
	"github.com/ganglion-mesh/ganglion/workload/program"
)

// Command is the one argument by which a binary of the project is asked to be a guard.
const Command = "pause-guard"

// Waits between two looks at processes that are stopping. The kernel's own notification of
// "frozen 1" can come 10 ms late.
const (
	firstLook   = 50 * time.Microsecond
	longestLook = time.Millisecond
)

var (
	errReleased = errors.New("the agent has ended the pause")
	errExited   = errors.New("the copy has exited")
	errResumed  = errors.New("another program has resumed the copy")
)

// RunGuard is the whole life of a guard process. Standard input is a socket that brings the Task
// and takes the replies. The pause ends when the agent closes its side, or dies.
func RunGuard() error {
	// Only SIGKILL may end a guard before it has resumed the copy.
	signal.Ignore(syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP, syscall.SIGQUIT, syscall.SIGABRT, syscall.SIGPIPE, syscall.SIGTSTP)
	_ = priority.Raise() // an unprivileged agent cannot
	var task Task
	if err := json.NewDecoder(os.Stdin).Decode(&task); err != nil {
		return fmt.Errorf("guard a pause: read the task: %w", err)
	}
	send := func(r reply) { _ = json.NewEncoder(os.Stdin).Encode(r) } // the agent may be dead
	g := guard{ends: []unix.PollFd{{Fd: 0, Events: unix.POLLRDHUP}}}
	send(replyOf(g.run(task, send)))
	return nil
}

// guard carries out one Task.
type guard struct {
	brakes   []brake
	ends     []unix.PollFd // the agent's socket, and a pidfd of each copy's first process
	deadline time.Time
}

// run returns nil if the pause has held until the agent ended it.
func (g *guard) run(task Task, begun func(reply)) error {
	for _, first := range append(task.Others, task.First) {
		if err := g.watch(first); err != nil {
			return err
		}
	}
	defer g.release()
	for _, part := range task.Parts {
		b := part.brake()
		g.brakes = append(g.brakes, b)
		if err := b.prepare(); err != nil {
			return err
		}
	}
	began := bootclock.Now()
	g.deadline = time.Now().Add(task.Limit)
	if err := g.stop(); err != nil {
		return err
	}
	begun(reply{Began: began, Pids: g.pids()})
	var err error
	for err == nil {
		err = g.wait(task.Limit)
	}
	if !errors.Is(err, errReleased) {
		return err
	}
	for _, b := range g.brakes {
		if !b.held() {
			return errResumed
		}
	}
	return nil
}

// pids returns all stopped processes, or nil if some are not known.
func (g *guard) pids() []int {
	all := []int{}
	for _, b := range g.brakes {
		pids, err := b.pids()
		if err != nil {
			return nil
		}
		all = append(all, pids...)
	}
	return all
}

func (g *guard) watch(first Process) error {
	if first.Pid == 0 {
		return nil
	}
	fd, err := unix.PidfdOpen(first.Pid, 0)
	if st, statErr := program.ReadStat(first.Pid); statErr != nil || st.Start != first.Start {
		return errExited
	}
	if err != nil {
		return fmt.Errorf("watch process %d: %w", first.Pid, err)
	}
	g.ends = append(g.ends, unix.PollFd{Fd: int32(fd), Events: unix.POLLIN})
	return nil
}

// stop returns when no process runs.
func (g *guard) stop() error {
	for look := time.Duration(0); ; look = pause.Doubled(look, firstLook, longestLook) {
		if err := g.wait(look); err != nil {
			return err
		}
		all := true
		for _, b := range g.brakes {
			stopped, err := b.stop()
			if err != nil {
				return err
			}
			all = all && stopped
		}
		if all {
			return nil
		}
	}
}

// wait waits for at most d, and returns the reason if the pause must end.
func (g *guard) wait(d time.Duration) error {
	timeout := unix.NsecToTimespec(int64(max(0, min(d, time.Until(g.deadline)))))
	_, err := unix.Ppoll(g.ends, &timeout, nil)
	switch {
	case err != nil && !errors.Is(err, unix.EINTR):
		return fmt.Errorf("wait for the end of the pause: %w", err)
	case slices.ContainsFunc(g.ends[1:], func(fd unix.PollFd) bool { return fd.Revents != 0 }):
		return errExited
	case !time.Now().Before(g.deadline):
		return workload.ErrPauseLimit
	case g.ends[0].Revents != 0:
		return errReleased
	}
	return nil
}

func (g *guard) release() {
	for _, b := range g.brakes {
		b.release()
	}
	for _, b := range g.brakes {
		b.cleanUp()
	}
}
