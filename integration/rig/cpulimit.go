package rig

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

const cpuPeriod = 100 * time.Millisecond

// CPULimit is a control group that holds the agents of a rig to a share of one core. Their
// copies may be in it too.
type CPULimit struct {
	rig *Rig
	dir string
	v1  bool
}

// LimitCPU puts the running agents into a control group without a limit. It skips the test if the
// machine has no CPU controller to use.
func (r *Rig) LimitCPU() *CPULimit {
	r.t.Helper()
	var pids []int
	for _, h := range r.Hosts {
		pids = append(pids, h.Pid())
	}
	return r.GroupCPU(pids...)
}

// GroupCPU is LimitCPU for any processes, at least one. The scheduler then treats them as one service.
func (r *Rig) GroupCPU(pids ...int) *CPULimit {
	r.t.Helper()
	const root = "/sys/fs/cgroup"
	name := r.sw + "-" + strconv.Itoa(pids[0])
	l := &CPULimit{rig: r, dir: filepath.Join(root, name)}
	if _, err := os.Stat(root + "/cpu/cpu.cfs_quota_us"); err == nil {
		l.dir, l.v1 = filepath.Join(root, "cpu", name), true
	}
	if err := os.Mkdir(l.dir, 0o755); err != nil {
		r.t.Skipf("needs a control group with the CPU controller: %v", err)
	}
	r.t.Cleanup(l.remove)
	if err := l.write(0); err != nil {
		r.t.Skipf("needs a control group with the CPU controller: %v", err)
	}
	for _, pid := range pids {
		if err := os.WriteFile(l.dir+"/cgroup.procs", []byte(strconv.Itoa(pid)), 0); err != nil {
			r.t.Fatal(err)
		}
	}
	return l
}

// Set allows the agents together so many cores; 0 lifts the limit.
func (l *CPULimit) Set(cores float64) {
	l.rig.t.Helper()
	if err := l.write(cores); err != nil {
		l.rig.t.Fatal(err)
	}
}

func (l *CPULimit) write(cores float64) error {
	quota := strconv.Itoa(max(int(cores*float64(cpuPeriod.Microseconds())), 1000)) // the kernel takes no less
	switch {
	case l.v1 && cores == 0:
		quota = "-1"
	case cores == 0:
		quota = "max"
	}
	if l.v1 {
		return os.WriteFile(l.dir+"/cpu.cfs_quota_us", []byte(quota), 0)
	}
	return os.WriteFile(l.dir+"/cpu.max", fmt.Appendf(nil, "%s %d", quota, cpuPeriod.Microseconds()), 0)
}

// remove hands the processes to the parent group, where the rig ends them.
func (l *CPULimit) remove() {
	_ = l.write(0) // or they could not end
	for range 10 {
		pids, _ := os.ReadFile(l.dir + "/cgroup.procs")
		for pid := range strings.FieldsSeq(string(pids)) {
			_ = os.WriteFile(filepath.Dir(l.dir)+"/cgroup.procs", []byte(pid), 0) // it may have ended
		}
		if err := os.Remove(l.dir); err == nil || errors.Is(err, os.ErrNotExist) {
			return
		}
	}
}
