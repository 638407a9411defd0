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

	"github.com/ganglion-mesh/ganglion/internal/lib/priority"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/workload"
	"github.com/ganglion-mesh/ganglion/workload/bootclock"
	"github.com/ganglion-mesh/ganglion/workload/program"
)

// Command is the subcommand that runs the ganglion binary as the helper process that pauses and resumes copies.
const Command = "pause-guard"

// The first and the longest interval between checks whether all processes are paused. Polling is used because the kernel's
// notification that a cgroup is frozen can come 10 ms late.
const (
	firstPollDelay = 50 * time.Microsecond
	maxPollDelay   = time.Millisecond
)

var (
	errReleased = errors.New("the agent has ended the pause")
	errExited   = errors.New("the copy has exited")
	errResumed  = errors.New("another program has resumed the copy")
)

// RunGuard is the main function of the helper process that pauses copies. Standard input is a socket, on which it reads one
// request from the agent and writes its replies. It resumes the copies when the agent closes the socket or dies, and at the
// latest when the request's time limit expires.
func RunGuard() error {
	// Ignore termination signals: if this process exited early, the copies would stay paused.
	signal.Ignore(syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP, syscall.SIGQUIT, syscall.SIGABRT, syscall.SIGPIPE, syscall.SIGTSTP)
	_ = priority.Raise() // fails for an unprivileged agent
	var task Task
	if err := json.NewDecoder(os.Stdin).Decode(&task); err != nil {
		return fmt.Errorf("guard a pause: read the task: %w", err)
	}
	send := func(r reply) { _ = json.NewEncoder(os.Stdin).Encode(r) } // the agent may be dead
	g := guard{pollFDs: []unix.PollFd{{Fd: 0, Events: unix.POLLRDHUP}}}
	send(replyOf(g.run(task, send)))
	return nil
}

// guard is the state of the helper process. It pauses and resumes the processes of one request.
type guard struct {
	methods  []pauseMethod
	pollFDs  []unix.PollFd // the agent's socket, and a pidfd of each copy's first process
	deadline time.Time
}

// run pauses the requested processes, waits, and resumes them. It returns nil only if they stayed paused until the agent
// asked to resume them.
func (g *guard) run(task Task, begun func(reply)) error {
	for _, first := range append(task.Others, task.First) {
		if err := g.watchExit(first); err != nil {
			return err
		}
	}

	defer g.release()
	for _, part := range task.Parts {
		b := part.newPauseMethod()
		g.methods = append(g.methods, b)
		if err := b.prepare(); err != nil {
			return err
		}
	}

	began := bootclock.Now()
	g.deadline = time.Now().Add(task.Limit)
	if err := g.stopAll(); err != nil {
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

	for _, b := range g.methods {
		if !b.held() {
			return errResumed
		}
	}
	return nil
}

// pids returns all stopped processes, or nil if some are not known.
func (g *guard) pids() []int {
	all := []int{}
	for _, b := range g.methods {
		pids, err := b.pids()
		if err != nil {
			return nil
		}
		all = append(all, pids...)
	}
	return all
}

func (g *guard) watchExit(first Process) error {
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
	g.pollFDs = append(g.pollFDs, unix.PollFd{Fd: int32(fd), Events: unix.POLLIN})
	return nil
}

// stopAll pauses all requested processes, and polls until none of them is running.
func (g *guard) stopAll() error {
	for delay := time.Duration(0); ; delay = sleep.Doubled(delay, firstPollDelay, maxPollDelay) {
		if err := g.wait(delay); err != nil {
			return err
		}
		all := true
		for _, b := range g.methods {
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
	_, err := unix.Ppoll(g.pollFDs, &timeout, nil)
	switch {
	case err != nil && !errors.Is(err, unix.EINTR):
		return fmt.Errorf("wait for the end of the pause: %w", err)
	case slices.ContainsFunc(g.pollFDs[1:], func(fd unix.PollFd) bool { return fd.Revents != 0 }):
		return errExited
	case !time.Now().Before(g.deadline):
		return workload.ErrPauseLimit
	case g.pollFDs[0].Revents != 0:
		return errReleased
	}
	return nil
}

func (g *guard) release() {
	for _, b := range g.methods {
		b.release()
	}
	for _, b := range g.methods {
		b.cleanUp()
	}
}
