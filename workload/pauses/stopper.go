//go:build linux

package pauses

import (
	"bytes"
	"fmt"
	"os"
	"slices"
	"strconv"
	"syscall"

	"github.com/ganglion-mesh/ganglion/workload/program"
)

// stopper is the brake for processes without a cgroup v2: SIGSTOP. It stops a child only after its
// parent, and continues it before. So a shell never sees a stopped job, and a parent in vfork does
// not wait for a stopped child.
type stopper struct {
	Part
	seen      map[int]bool // members, and processes known to be none
	members   []member
	signalled []member // in order
}

type member struct {
	Process
	parent int
}

func (s *stopper) prepare() error {
	_, err := s.scan()
	return err
}

// scan adds the members among the processes that it has not seen yet, and reports whether it found
// any. So only the first scan is slow.
func (s *stopper) scan() (found bool, err error) {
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
	in := map[int]bool{}
	for _, m := range s.members {
		in[m.Pid] = true
	}
	before := len(s.members)
	add := func(pid int, st program.Stat) {
		s.members, in[pid] = append(s.members, member{Process{pid, st.Start}, st.Parent}), true
		delete(fresh, pid)
	}
	for pid, st := range fresh {
		if s.Leader == (Process{pid, st.Start}) || s.Keeper.Pid != 0 && st.Parent == s.Keeper.Pid || s.marks(pid) {
			add(pid, st)
		}
	}
	for known := -1; known < len(s.members); {
		known = len(s.members)
		for pid, st := range fresh {
			if in[st.Parent] || in[st.Session] {
				add(pid, st)
			}
		}
	}
	return len(s.members) > before, nil
}

func (s *stopper) marks(pid int) bool {
	env, err := program.ReadEnviron(pid)
	return err == nil && s.Mark != "" && slices.ContainsFunc(bytes.Split(env, []byte{0}), func(kv []byte) bool { return string(kv) == s.Mark })
}

// stop leaves alone a process that somebody else has stopped.
func (s *stopper) stop() (bool, error) {
	running := map[int]bool{}
	for _, m := range s.members {
		if !m.stopped() {
			running[m.Pid] = true
		}
	}
	for _, m := range s.members {
		if running[m.Pid] && !running[m.parent] {
			program.SignalExact(m.Pid, m.Start, syscall.SIGSTOP)
			if !slices.Contains(s.signalled, m) {
				s.signalled = append(s.signalled, m)
			}
		}
	}
	if len(running) > 0 {
		return false, nil
	}
	found, err := s.scan()
	return !found, err
}

// stopped reports whether every thread of a process has stopped or ended.
func (p Process) stopped() bool {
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

func (s *stopper) pids() (pids []int, _ error) {
	for _, m := range s.members {
		pids = append(pids, m.Pid)
	}
	return pids, nil
}

func (s *stopper) held() bool {
	return !slices.ContainsFunc(s.members, func(m member) bool { return !m.stopped() })
}

func (s *stopper) release() {
	for _, m := range slices.Backward(s.signalled) {
		program.SignalExact(m.Pid, m.Start, syscall.SIGCONT)
	}
}

func (s *stopper) cleanUp() {}
