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

	"github.com/ganglion-mesh/ganglion/internal/lib/bootclock"
	"github.com/ganglion-mesh/ganglion/internal/lib/doubling"
	"github.com/ganglion-mesh/ganglion/internal/lib/priority"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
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

// RunPauseHelper is the main function of the helper process that pauses copies. Standard input is a socket, on which it reads one
// request from the agent and writes its replies. It resumes the copies when the agent closes the socket or dies, and at the
// latest when the request's time limit expires.
func RunPauseHelper() error {
	// Ignore termination signals: if this process exited early, the copies would stay paused.
	signal.Ignore(syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP, syscall.SIGQUIT, syscall.SIGABRT, syscall.SIGPIPE, syscall.SIGTSTP)
	_ = priority.Raise() // fails for an unprivileged agent
	var req Request
	if err := json.NewDecoder(os.Stdin).Decode(&req); err != nil {
		return fmt.Errorf("guard a pause: read the task: %w", err)
	}
	send := func(r reply) { _ = json.NewEncoder(os.Stdin).Encode(r) } // the agent may be dead
	helper := pauseHelper{pollFDs: []unix.PollFd{{Fd: 0, Events: unix.POLLRDHUP}}}
	send(replyOf(helper.pauseAndResume(req, send)))
	return nil
}

// pauseHelper is the state of the helper process. It pauses and resumes the processes of one request.
type pauseHelper struct {
	methods  []pauseMethod
	pollFDs  []unix.PollFd // the agent's socket, and a pidfd of each copy's first process
	deadline time.Time
}

// pauseAndResume pauses the requested processes, waits, and resumes them. It returns nil only if they stayed paused until the agent
// asked to resume them.
func (h *pauseHelper) pauseAndResume(req Request, onPaused func(reply)) error {
	for _, first := range append(req.Others, req.First) {
		if err := h.watchExit(first); err != nil {
			return err
		}
	}

	defer h.resume()
	for _, part := range req.Parts {
		method := part.newPauseMethod()
		h.methods = append(h.methods, method)
		if err := method.prepare(); err != nil {
			return err
		}
	}

	began := bootclock.Now()
	h.deadline = time.Now().Add(req.Limit)
	if err := h.pauseAllProcesses(); err != nil {
		return err
	}
	onPaused(reply{Began: began, Pids: h.pids()})

	var err error
	for err == nil {
		err = h.waitForEndOfPause(req.Limit)
	}
	if !errors.Is(err, errReleased) {
		return err
	}

	for _, method := range h.methods {
		if !method.stillPaused() {
			return errResumed
		}
	}
	return nil
}

// pids returns all stopped processes, or nil if some are not known.
func (h *pauseHelper) pids() []int {
	all := []int{}
	for _, method := range h.methods {
		pids, err := method.pids()
		if err != nil {
			return nil
		}
		all = append(all, pids...)
	}
	return all
}

func (h *pauseHelper) watchExit(first Process) error {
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
	h.pollFDs = append(h.pollFDs, unix.PollFd{Fd: int32(fd), Events: unix.POLLIN})
	return nil
}

// pauseAllProcesses pauses all requested processes, and polls until none of them is running.
func (h *pauseHelper) pauseAllProcesses() error {
	for delay := time.Duration(0); ; delay = doubling.Next(delay, firstPollDelay, maxPollDelay) {
		if err := h.waitForEndOfPause(delay); err != nil {
			return err
		}
		all := true
		for _, method := range h.methods {
			stopped, err := method.tryPause()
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

// waitForEndOfPause waits for at most d, and returns the reason if the pause must end.
func (h *pauseHelper) waitForEndOfPause(d time.Duration) error {
	timeout := unix.NsecToTimespec(int64(max(0, min(d, time.Until(h.deadline)))))
	_, err := unix.Ppoll(h.pollFDs, &timeout, nil)
	switch {
	case err != nil && !errors.Is(err, unix.EINTR):
		return fmt.Errorf("wait for the end of the pause: %w", err)
	case slices.ContainsFunc(h.pollFDs[1:], func(fd unix.PollFd) bool { return fd.Revents != 0 }):
		return errExited
	case !time.Now().Before(h.deadline):
		return workload.ErrPauseLimit
	case h.pollFDs[0].Revents != 0:
		return errReleased
	}
	return nil
}

func (h *pauseHelper) resume() {
	for _, method := range h.methods {
		method.resume()
	}
	for _, method := range h.methods {
		method.cleanUp()
	}
}
