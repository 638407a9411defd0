//go:build linux

package process

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// cpuPeriod is the kernel's default period of CPU quotas, 100 ms, in microseconds.
const cpuPeriod = 100_000

// CanThrottle implements workload.Throttler.
func (d *Driver) CanThrottle(t workload.Throttle) error { return d.cg.canThrottle(t) }

func (c *cgroups) canThrottle(t workload.Throttle) error {
	if t.CPU > 0 && (c.v2 == "" || !c.v2cpu) {
		if c.v1cpu == "" {
			return errors.New("this agent has no cpu controller of cgroups")
		}
		if err := os.MkdirAll(c.v1cpu, 0o755); err != nil {
			return fmt.Errorf("this agent may make no cgroups of the cpu controller: %w", err)
		}
	}
	if t.Memory > 0 && (c.v2 == "" || !c.v2memory) {
		return errors.New("this agent has no memory controller of cgroup version 2, which alone slows down instead of killing")
	}
	return nil
}

// Throttle implements workload.Throttler.
func (d *Driver) Throttle(_ context.Context, id workload.CopyID, t workload.Throttle) error {
	s, err := d.getOrCreateCopyState(id)
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.prep == nil || s.live == nil {
		return fmt.Errorf("throttle %s: the copy does not run", id)
	}
	if err := errors.Join(d.cg.throttleCPU(s, t.CPU), d.cg.throttleMemory(s.prep, t.Memory)); err != nil {
		return fmt.Errorf("throttle %s: %w", id, err)
	}
	return nil
}

func (c *cgroups) throttleMemory(p *preparedStart, limit int64) error {
	switch {
	case p.cg != nil && c.v2memory:
		mark := "max"
		if limit > 0 {
			mark = strconv.FormatInt(limit, 10)
		}
		return writeCgroupFile(p.cg.Path, "memory.high", mark)
	case limit > 0:
		return c.canThrottle(workload.Throttle{Memory: limit})
	}
	return nil
}

// throttleCPU caps a copy's CPU at the given limit, or at its declared limit if that is lower. A limit of 0 ends the
// throttling. The caller holds s.mu.
func (c *cgroups) throttleCPU(s *copyState, limit float64) error {
	declaredLimit := s.prep.spec.CPU
	quota := "max"
	if cpu := lowerLimit(limit, declaredLimit); cpu > 0 {
		quota = strconv.Itoa(max(cpuPeriod/100, int(cpu*cpuPeriod)))
	}
	if s.prep.cg != nil && c.v2cpu {
		return writeCgroupFile(s.prep.cg.Path, "cpu.max", quota+" "+strconv.Itoa(cpuPeriod))
	}

	switch {
	case limit > 0:
		return c.throttleV1(s, quota)
	case declaredLimit > 0:
		return writeCgroupFile(filepath.Join(c.v1cpu, copyName(s.prep.spec.ID)), "cpu.cfs_quota_us", quota)
	}
	return c.unthrottleV1(copyName(s.prep.spec.ID))
}

// lowerLimit returns the lower of two limits, where 0 means no limit.
func lowerLimit(a, b float64) float64 {
	if a == 0 || b == 0 {
		return max(a, b)
	}
	return min(a, b)
}

// maxMoveRounds limits the rounds of moving a copy's processes between v1 cgroups. One round may not suffice, because
// the copy may be forking.
const maxMoveRounds = 50

// throttleV1 sets the CPU quota of the copy's v1 cgroup, and moves all of the copy's processes into that cgroup.
func (c *cgroups) throttleV1(s *copyState, quota string) error {
	if err := c.canThrottle(workload.Throttle{CPU: 1}); err != nil {
		return err
	}
	if s.live.isLeaseKeeper && s.prep.cg == nil {
		return errors.New("the copy's keeper would be throttled too: there is no cgroup version 2 to separate them")
	}

	dir := filepath.Join(c.v1cpu, copyName(s.prep.spec.ID))
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	if err := writeCgroupFile(dir, "cpu.cfs_quota_us", quota); err != nil {
		return err
	}

	for range maxMoveRounds {
		all, err := s.processes()
		if err != nil {
			return err
		}
		moved, err := moveToCgroup(dir, all)
		if err != nil || moved == 0 {
			return err
		}
	}
	return errors.New("the copy starts processes faster than they can be throttled")
}

// processes returns the pids of the copy. The caller holds the copy's mutex.
func (s *copyState) processes() (map[int]bool, error) {
	if s.prep.cg != nil {
		return pidsInCgroup(s.prep.cg.Path)
	}
	h := s.live
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.dead || h.released {
		return nil, nil
	}
	if err := h.group.scan(); err != nil {
		return nil, err
	}
	pids := map[int]bool{}
	for pid := range h.group.tracked {
		pids[pid] = true
	}
	return pids, nil
}

// moveToCgroup moves processes into a group, and returns how many were not in it before.
func moveToCgroup(dir string, all map[int]bool) (moved int, err error) {
	in, err := pidsInCgroup(dir)
	if err != nil {
		return 0, err
	}
	for pid := range all {
		if in[pid] {
			continue
		}
		switch err := writeCgroupFile(dir, "cgroup.procs", strconv.Itoa(pid)); {
		case errors.Is(err, syscall.ESRCH): // the process has exited
		case err != nil:
			return moved, err
		default:
			moved++
		}
	}
	return moved, nil
}

func pidsInCgroup(dir string) (map[int]bool, error) {
	b, err := os.ReadFile(filepath.Join(dir, "cgroup.procs"))
	if err != nil {
		return nil, err
	}
	pids := map[int]bool{}
	for line := range strings.Lines(string(b)) {
		if pid, err := strconv.Atoi(strings.TrimSpace(line)); err == nil {
			pids[pid] = true
		}
	}
	return pids, nil
}

// unthrottleV1 removes a v1 cpu cgroup that was made only to throttle a copy. Its processes return to the cgroup in which
// copies without a CPU limit run.
func (c *cgroups) unthrottleV1(name string) error {
	if c.v1cpu == "" {
		return nil
	}
	dir := filepath.Join(c.v1cpu, name)
	err := writeCgroupFile(dir, "cpu.cfs_quota_us", "-1")
	if errors.Is(err, fs.ErrNotExist) {
		return nil // the copy has no such cgroup
	}
	if err != nil {
		return err
	}

	for range maxMoveRounds {
		all, err := pidsInCgroup(dir)
		if err != nil {
			return err
		}
		if len(all) == 0 {
			break
		}
		if _, err := moveToCgroup(filepath.Dir(c.v1cpu), all); err != nil {
			return err
		}
	}
	_ = unix.Rmdir(dir) // if this fails, the remaining cgroup has no quota and does no harm
	return nil
}
