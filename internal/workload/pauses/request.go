//go:build linux

package pauses

import (
	"errors"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/bootclock"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

// Process identifies a process by pid and start time, so a reused pid is not mistaken for it. The zero value means no process.
type Process struct {
	Pid   int    `json:"pid"`
	Start uint64 `json:"start"` // start time of the process, in clock ticks since boot
}

func (p Process) isRunning() bool {
	st, err := program.ReadStat(p.Pid)
	return err == nil && st.Start == p.Start && st.Running() && !st.Exiting
}

// ProcessSet identifies the processes of a copy, or of one command that runs next to it.
type ProcessSet struct {
	// Group is the directory of the cgroup v2 that contains the processes.
	Group string `json:"group,omitempty"`
	// Leader and Mark identify the processes when there is no cgroup. Leader is the main process. Mark is an environment
	// variable, as NAME=value; every process that has it is included. So are the descendants of all these processes, and the
	// members of their sessions.
	Leader Process `json:"leader,omitzero"`
	Mark   string  `json:"mark,omitempty"`
	// Keeper is the process that supervises a singleton copy and enforces its lease. It is never paused, even if the other
	// fields match it.
	Keeper Process `json:"keeper,omitzero"`
}

// Request is the agent's request to the pause helper process: what to pause, and for how long at most. Fields may only be
// added, never changed. The helper is started from the binary on disk, which after an upgrade is newer than the running
// agent.
type Request struct {
	Limit time.Duration `json:"limit"`
	// First is the copy's main process, if the copy is running. If it exits, the pause is aborted. Otherwise a singleton's
	// supervisor would try to restart the copy in the frozen cgroup, and hang.
	First Process `json:"first,omitzero"`
	// Others lists the main processes of the remaining copies, when several copies are paused together.
	Others []Process    `json:"others,omitempty"`
	Parts  []ProcessSet `json:"parts"`
	// Records are the paths of empty files that exist during the pause, so that the next agent can resume the copies.
	Records []string `json:"-"`
}

// merge merges the pause request for one more copy into this request.
func (r *Request) merge(other Request) {
	r.Parts, r.Records = append(r.Parts, other.Parts...), append(r.Records, other.Records...)
	if r.First.Pid == 0 {
		r.First = other.First
	} else if other.First.Pid != 0 {
		r.Others = append(r.Others, other.First)
	}
}

// SetMainProcess sets the main process of a running copy. It fails if the copy is between an exit and its restart.
func (r *Request) SetMainProcess(i workload.Instance) error {
	if i.Pid == 0 {
		return errors.New("the copy is about to be restarted")
	}
	r.First = Process{Pid: i.Pid, Start: i.StartTime}
	return nil
}

// reply is a line of JSON from the pause helper process to the agent. The first reply reports that the copies are paused,
// the second that they have been resumed. A reply with an error is always the last.
type reply struct {
	Err   string `json:"err,omitempty"`
	Limit bool   `json:"limit,omitempty"` // the error is workload.ErrPauseLimit
	// Began and Pids are set in the first reply, and become the fields of workload.Pause. Began is the start of the pause,
	// as time since boot.
	Began time.Duration `json:"began,omitempty"`
	Pids  []int         `json:"pids"`
}

func (r reply) toWorkloadPause() workload.Pause {
	p := workload.Pause{Pids: r.Pids}
	if r.Began != 0 {
		p.Began = time.Now().Add(r.Began - bootclock.Now())
	}
	return p
}

func replyOf(err error) reply {
	if err == nil {
		return reply{}
	}
	return reply{Err: err.Error(), Limit: errors.Is(err, workload.ErrPauseLimit)}
}

func (r reply) err() error {
	switch {
	case r.Limit:
		return workload.ErrPauseLimit
	case r.Err != "":
		return errors.New(r.Err)
	}
	return nil
}

// pauseMethod is a way to pause a set of processes: the cgroup freezer or SIGSTOP.
type pauseMethod interface {
	// prepare finds the processes, or moves them to a child cgroup. It runs before they are paused, to keep the pause short.
	prepare() error
	// tryPause is called until it reports that no process runs.
	tryPause() (stopped bool, err error)
	// pids returns the stopped processes.
	pids() ([]int, error)
	// stillPaused reports whether all processes are still stopped.
	stillPaused() bool
	// resume resumes the processes. Call cleanUp afterwards, to move them back to their original cgroup if they were moved.
	resume()
	cleanUp()
}

func (p ProcessSet) newPauseMethod() pauseMethod {
	if p.Group != "" {
		return &freezer{ProcessSet: p}
	}
	return &sigstopPauser{ProcessSet: p}
}

// Resume resumes the processes directly. It is the fallback for when the helper process that paused them has died or hangs.
func (p ProcessSet) Resume() {
	if p.Group != "" {
		f := freezer{ProcessSet: p, frozen: true}
		f.resume()
		f.cleanUp()
		return
	}
	s := sigstopPauser{ProcessSet: p}
	_ = s.prepare() // even after an error, resume the processes that were found
	s.signalled = s.members
	s.resume()
}

// isEmpty reports whether the set contains no process.
func (p ProcessSet) isEmpty() bool {
	if p.Group != "" {
		return !cgroupHasEvent(p.Group, "populated 1")
	}
	s := sigstopPauser{ProcessSet: p}
	return s.prepare() == nil && len(s.members) == 0
}
