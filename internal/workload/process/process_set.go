//go:build linux

package process

import (
	"context"
	"maps"
	"slices"
	"syscall"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/doubling"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

// processSet tracks all processes of one run of a copy. With a cgroup, they are simply its members. Without one, they are
// found by scanning /proc. The scan matches the main process's session and process group, the run's NonceVar in the
// environment, and all descendants of a match. A process stays tracked once found. It can escape only if it hides from all
// these tests before a scan sees it.
type processSet struct {
	cg      *program.Cgroup
	scanner *processScanner // used only without a cgroup
	leader  int
	start   uint64 // start time of the copy's main process, in clock ticks since boot
	nonce   string
	tracked map[int]uint64 // pid → start time of each known member
}

// alive reports whether any process of the set runs.
func (s *processSet) alive() (bool, error) {
	if s.cg != nil {
		return s.cg.Populated(), nil
	}
	err := s.scan()
	return len(s.tracked) > 0, err
}

// kill sends SIGKILL to all processes of the set. Without a cgroup those are the ones that alive has just found, so both
// have to be repeated until alive is false: members may have forked meanwhile.
func (s *processSet) kill() error {
	if s.cg != nil {
		return s.cg.KillAll()
	}
	for pid, start := range s.tracked {
		program.KillIfSameProcess(pid, start)
	}
	return nil
}

// signalDetached signals the members that have left the process group of the first process.
func (s *processSet) signalDetached(sig syscall.Signal) {
	pids := s.cg.Members()
	if s.cg == nil {
		_ = s.scan() // the members that are known are signalled anyway
		pids = slices.Collect(maps.Keys(s.tracked))
	}
	for _, pid := range pids {
		if st, err := program.ReadStat(pid); err == nil && st.Group != s.leader {
			program.SignalIfSameProcess(pid, st.Start, sig)
			program.SignalIfSameProcess(pid, st.Start, syscall.SIGCONT)
		}
	}
}

// scan scans /proc and updates tracked: it drops ended processes and adds new
// ones.
func (s *processSet) scan() error {
	procs, err := s.scanner.requestScan()()
	if err != nil {
		return err
	}

	for pid, start := range s.tracked {
		if procs[pid].Start != start {
			delete(s.tracked, pid)
		}
	}
	if s.tracked == nil {
		s.tracked = map[int]uint64{}
	}

	if st, ok := procs[s.leader]; ok && st.Start == s.start {
		s.tracked[s.leader] = s.start
		for pid, st := range procs {
			if st.Session == s.leader || st.Group == s.leader {
				s.tracked[pid] = st.Start
			}
		}
	}

	for pid, st := range procs {
		if s.tracked[pid] == 0 && st.nonce() == s.nonce {
			s.tracked[pid] = st.Start
		}
	}
	s.addDescendants(procs)
	return nil
}

func (s *processSet) addDescendants(procs processTable) {
	for grown := true; grown; {
		grown = false
		for pid, st := range procs {
			if _, in := s.tracked[st.Parent]; in && s.tracked[pid] == 0 {
				s.tracked[pid], grown = st.Start, true
			}
		}
	}
}

// The first and the longest delay between two attempts of poll.
const (
	firstPollDelay = time.Millisecond
	maxPollDelay   = 50 * time.Millisecond
)

// killAndWait kills the processes of the set until none is left or ctx ends.
func (s *processSet) killAndWait(ctx context.Context) error {
	return poll(ctx, func() (bool, error) {
		if alive, err := s.alive(); err != nil || !alive {
			return err == nil, err
		}
		return false, s.kill()
	})
}

// poll calls done with growing pauses until it returns true or ctx ends.
func poll(ctx context.Context, done func() (bool, error)) error {
	for pause := firstPollDelay; ; pause = doubling.Next(pause, firstPollDelay, maxPollDelay) {
		if ok, err := done(); ok || err != nil {
			return err
		}
		t := time.NewTimer(pause)
		select {
		case <-t.C:
		case <-ctx.Done():
			t.Stop()
			return ctx.Err()
		}
	}
}
