//go:build linux

package pauses

import (
	"bytes"
	"fmt"
	"os"
	"slices"
	"strconv"
	"syscall"

	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

// sigstopPauser pauses processes by SIGSTOP, where there is no cgroup v2. It stops a child only after its parent, and
// continues it before the parent. So a shell never sees a stopped job, and a parent in vfork does not wait for a stopped
// child.
type sigstopPauser struct {
	ProcessSet
	seen      map[int]bool // pids that were already examined, whether or not they belong to the copy
	members   []trackedProcess
	signalled []trackedProcess // the members that got SIGSTOP, in order
}

type trackedProcess struct {
	Process
	parent int
}

func (s *sigstopPauser) prepare() error {
	_, err := s.findNewProcesses()
	return err
}

// findNewProcesses adds new processes of the copy to members, and reports whether it found any. It skips pids that it has seen
// before, so only the first scan is slow.
func (s *sigstopPauser) findNewProcesses() (found bool, err error) {
	pids, err := program.Pids()
	if err != nil {
		return false, fmt.Errorf("list processes: %w", err)
	}
	if s.seen == nil {
		s.seen = map[int]bool{}
	}

	fresh := map[int]program.Stat{}
	for _, pid := range pids {
		if !s.seen[pid] && pid != s.Keeper.Pid {
			s.seen[pid] = true
			if st, err := program.ReadStat(pid); err == nil {
				fresh[pid] = st
			}
		}
	}

	inCopy := map[int]bool{}
	for _, m := range s.members {
		inCopy[m.Pid] = true
	}
	before := len(s.members)
	add := func(pid int, st program.Stat) {
		s.members, inCopy[pid] = append(s.members, trackedProcess{Process{pid, st.Start}, st.Parent}), true
		delete(fresh, pid)
	}
	for pid, st := range fresh {
		if s.Leader == (Process{pid, st.Start}) || s.Keeper.Pid != 0 && st.Parent == s.Keeper.Pid || s.hasCopyEnvVar(pid) {
			add(pid, st)
		}
	}

	// Add every process whose parent or session leader belongs to the copy. Repeat until no more are found.
	for known := -1; known < len(s.members); {
		known = len(s.members)
		for pid, st := range fresh {
			if inCopy[st.Parent] || inCopy[st.Session] {
				add(pid, st)
			}
		}
	}
	return len(s.members) > before, nil
}

func (s *sigstopPauser) hasCopyEnvVar(pid int) bool {
	env, err := program.ReadEnviron(pid)
	return err == nil && s.Mark != "" && slices.ContainsFunc(bytes.Split(env, []byte{0}), func(kv []byte) bool { return string(kv) == s.Mark })
}

// tryPause sends SIGSTOP to the next level of the copy's process tree: a child is signalled only once its parent has stopped.
// Call it repeatedly until it reports that all processes are stopped. It skips processes that another program has stopped.
func (s *sigstopPauser) tryPause() (bool, error) {
	running := map[int]bool{}
	for _, m := range s.members {
		if !m.isStopped() {
			running[m.Pid] = true
		}
	}
	for _, m := range s.members {
		if running[m.Pid] && !running[m.parent] {
			program.SignalIfSameProcess(m.Pid, m.Start, syscall.SIGSTOP)
			if !slices.Contains(s.signalled, m) {
				s.signalled = append(s.signalled, m)
			}
		}
	}

	if len(running) > 0 {
		return false, nil
	}
	found, err := s.findNewProcesses()
	return !found, err
}

// isStopped reports whether every thread of a process has stopped or ended.
func (p Process) isStopped() bool {
	if st, err := program.ReadStat(p.Pid); err != nil || st.Start != p.Start {
		return true
	}
	threads, _ := os.ReadDir("/proc/" + strconv.Itoa(p.Pid) + "/task")
	for _, thread := range threads {
		tid, _ := strconv.Atoi(thread.Name())
		if st, err := program.ReadStat(tid); err == nil && st.Running() && !st.Exiting && st.State != 'T' && st.State != 't' {
			return false
		}
	}
	return true
}

func (s *sigstopPauser) pids() (pids []int, _ error) {
	for _, m := range s.members {
		pids = append(pids, m.Pid)
	}
	return pids, nil
}

func (s *sigstopPauser) stillPaused() bool {
	return !slices.ContainsFunc(s.members, func(m trackedProcess) bool { return !m.isStopped() })
}

func (s *sigstopPauser) resume() {
	for _, m := range slices.Backward(s.signalled) {
		program.SignalIfSameProcess(m.Pid, m.Start, syscall.SIGCONT)
	}
}

func (s *sigstopPauser) cleanUp() {}
