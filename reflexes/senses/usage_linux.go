package senses

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/procfs"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// CopiesConfig configures the senses that measure individual copies: NewUsage, NewCopyPressure and NewOOM.
type CopiesConfig struct {
	// Now is the boot clock; required.
	Now Clock
	// Copies lists the copies to observe. Required.
	Copies *MonitoredCopies
	// Interval is the time between two reads. Default: 1 s.
	Interval time.Duration
	// Proc is the mount point of procfs. Default: /proc.
	Proc string
}

func (c *CopiesConfig) validate() error {
	c.Interval = orDefault(c.Interval, time.Second)
	c.Proc = orDefault(c.Proc, "/proc")
	switch {
	case c.Now == nil:
		return errNoClock
	case c.Copies == nil:
		return errors.New("no list of copies (Copies)")
	case c.Interval < 50*time.Millisecond || c.Interval > time.Second*3/2:
		return fmt.Errorf("interval %s: want 50ms to 1.5s, or values are too old to be known", c.Interval)
	}
	return nil
}

// Usage reports the memory, CPU, processes and open files of each copy. It reads the copy's own control group, of v2
// or else v1. Without one it reads only the copy's first process.
type Usage struct{ cfg CopiesConfig }

// NewUsage returns a sense that reports the resource usage of each copy.
func NewUsage(cfg CopiesConfig) (*Usage, error) {
	if err := cfg.validate(); err != nil {
		return nil, fmt.Errorf("set up the sense of usage: %w", err)
	}
	return &Usage{cfg: cfg}, nil
}

// Name implements Sense.
func (u *Usage) Name() string { return "usage" }

var usageVars = []reflexes.VarID{
	reflexes.AppMemBytes, reflexes.AppMemRatio, reflexes.AppCPUCores, reflexes.AppCPURatio, reflexes.AppPids, reflexes.AppFiles,
}

// Vars implements Sense.
func (u *Usage) Vars() []reflexes.VarID { return usageVars }

// Run implements Sense.
func (u *Usage) Run(ctx context.Context, emit Emit) error {
	track, err := newCopyTracker(u.cfg, func(c Copy, dirs cgroupDirs) (*usageFiles, error) {
		return openUsage(u.cfg.Proc, c, dirs)
	}, usageVars)
	if err != nil {
		return err
	}
	defer track.close()
	return pollEvery(ctx, u.cfg.Now, u.cfg.Interval, func() error {
		track.readings = track.readings[:0]
		track.refresh()
		for _, t := range track.copies {
			if t.files != nil {
				track.readings, err = t.files.appendUsage(u.cfg.Now(), t.copy, track.readings)
				if err != nil {
					track.drop(t)
				}
			}
		}
		emit(track.readings)
		return nil
	})
}

// usageFiles holds the open files from which one copy's usage is read. Only the stat file is always open; the others may be
// nil.
type usageFiles struct {
	target      reflexes.Target
	stat        *procfs.File // /proc/PID/stat of the copy's first process
	memory      *procfs.File // the memory use of the copy's cgroup
	memoryStat  *procfs.File // memory.stat of the copy's cgroup
	inactiveKey string       // the key of the reclaimable cache in memory.stat
	cpu         *procfs.File
	cpuKey      string // key of the CPU microseconds in the cpu file; "" if it holds only nanoseconds (v1)
	pids        *procfs.File
	fds         int    // descriptor of the directory /proc/PID/fd; -1 if it is not open
	group       string // the copy's v2 cgroup; without a memory controller, its processes' memory is summed
	window      *counterWindow
}

func openUsage(proc string, c Copy, d cgroupDirs) (*usageFiles, error) {
	u := &usageFiles{target: reflexes.CopyTarget(c.ID), fds: -1, group: d.v2, window: newCounterWindow(time.Second, time.Second/4)}
	pid := proc + "/" + strconv.Itoa(c.PID)
	var err error
	if u.stat, err = procfs.Open(pid+"/stat", 512); err != nil {
		return nil, err
	}
	if u.fds, err = unix.Open(pid+"/fd", unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0); err != nil {
		u.fds = -1 // the process belongs to another user, and the agent is not root
	}
	u.openMemory(d)
	u.openCPU(d)
	if u.pids = openCgroupFileOrNil(d.v2, "pids.current"); u.pids == nil {
		u.pids = openCgroupFileOrNil(d.pids, "pids.current")
	}
	return u, nil
}

func (u *usageFiles) openCPU(d cgroupDirs) {
	if u.cpu, u.cpuKey = openCgroupFileOrNil(d.v2, "cpu.stat"), "usage_usec"; u.cpu == nil {
		u.cpu, u.cpuKey = openCgroupFileOrNil(d.cpuacct, "cpuacct.usage"), ""
	}
}

func (u *usageFiles) openMemory(d cgroupDirs) {
	if u.memory = openCgroupFileOrNil(d.v2, "memory.current"); u.memory != nil {
		u.memoryStat, u.inactiveKey = openCgroupFileOrNil(d.v2, "memory.stat"), "inactive_file"
		return
	}
	if u.memory = openCgroupFileOrNil(d.memory, "memory.usage_in_bytes"); u.memory != nil {
		u.memoryStat, u.inactiveKey = openCgroupFileOrNil(d.memory, "memory.stat"), "total_inactive_file"
	}
}

// openCgroupFileOrNil opens a file in a cgroup's directory, or returns nil if there is none.
func openCgroupFileOrNil(dir, name string) *procfs.File {
	if dir == "" {
		return nil
	}
	f, err := procfs.Open(dir+"/"+name, 2<<10)
	if err != nil {
		return nil
	}
	return f
}

func (u *usageFiles) close() {
	for _, f := range []*procfs.File{u.stat, u.memory, u.memoryStat, u.cpu, u.pids} {
		_ = f.Close()
	}
	if u.fds >= 0 {
		unix.Close(u.fds)
	}
}

// appendUsage appends the copy's usage. An error means that the copy is gone.
func (u *usageFiles) appendUsage(at reflexes.Uptime, c Copy, dst []reflexes.Reading) ([]reflexes.Reading, error) {
	text, err := u.stat.Read()
	if err != nil {
		return dst, err
	}
	p, err := procfs.ParseProcess(text)
	if err != nil {
		return dst, err
	}
	if !p.Running() {
		return dst, os.ErrProcessDone
	}

	// Start with the usage of the copy's first process, and replace each figure with that of the cgroup where it exists.
	memory, cpu, pids := int64(p.Resident)*int64(os.Getpagesize()), p.CPU, int64(p.Threads)
	if u.memory != nil {
		if memory, err = u.cgroupMemory(); err != nil {
			return dst, err
		}
	} else {
		memory = max(memory, residentBytes(cgroupProcesses(u.group)))
	}
	if u.cpu != nil {
		if cpu, err = u.cgroupCPUTime(); err != nil {
			return dst, err
		}
	}
	if u.pids != nil {
		n, err := readNumber(u.pids)
		if err != nil {
			return dst, err
		}
		pids = int64(n)
	}

	dst = append(dst, newReading(reflexes.AppMemBytes, u.target, reflexes.Int(memory), at), newReading(reflexes.AppPids, u.target, reflexes.Int(pids), at))
	if c.Memory > 0 {
		dst = append(dst, newReading(reflexes.AppMemRatio, u.target, reflexes.Float(float64(memory)/float64(c.Memory)), at))
	}
	if n, ok := u.countOpenFiles(); ok {
		dst = append(dst, newReading(reflexes.AppFiles, u.target, reflexes.Int(n), at))
	}
	return u.appendCPUReadings(at, c, cpu, dst), nil
}

func (u *usageFiles) appendCPUReadings(at reflexes.Uptime, c Copy, cpu time.Duration, dst []reflexes.Reading) []reflexes.Reading {
	grown, over, ok := u.window.add(at, int64(cpu))
	if !ok || grown < 0 {
		return dst
	}
	cores := float64(grown) / float64(over)
	dst = append(dst, newReading(reflexes.AppCPUCores, u.target, reflexes.Float(cores), at))
	if c.CPU > 0 {
		dst = append(dst, newReading(reflexes.AppCPURatio, u.target, reflexes.Float(cores/c.CPU), at))
	}
	return dst
}

// cgroupMemory returns the group's memory without the inactive file cache, which the
// kernel reclaims first.
func (u *usageFiles) cgroupMemory() (int64, error) {
	used, err := readNumber(u.memory)
	if err != nil || u.memoryStat == nil {
		return int64(used), err
	}
	text, err := u.memoryStat.Read()
	if err != nil {
		return 0, err
	}
	idle, _ := procfs.Field(text, u.inactiveKey)
	return int64(used - min(used, idle)), nil
}

// residentBytes adds up the resident memory of processes. Shared pages count once for each process.
func residentBytes(members []procfs.Process) (bytes int64) {
	for _, p := range members {
		bytes += int64(p.Resident) * int64(os.Getpagesize())
	}
	return bytes
}

func (u *usageFiles) cgroupCPUTime() (time.Duration, error) {
	if u.cpuKey == "" {
		ns, err := readNumber(u.cpu)
		return time.Duration(ns), err
	}
	text, err := u.cpu.Read()
	if err != nil {
		return 0, err
	}
	us, _ := procfs.Field(text, u.cpuKey)
	return time.Duration(us) * time.Microsecond, nil
}

// countOpenFiles counts the open files of the copy's first process. Kernels since 6.2 report that number as the size of
// /proc/PID/fd.
func (u *usageFiles) countOpenFiles() (int64, bool) {
	var st unix.Stat_t
	if u.fds < 0 || unix.Fstat(u.fds, &st) != nil {
		return 0, false
	}
	return st.Size, st.Size > 0
}

func readNumber(f *procfs.File) (uint64, error) {
	text, err := f.Read()
	if err != nil {
		return 0, err
	}
	n, err := procfs.Number(text)
	if err != nil {
		return 0, fmt.Errorf("%s: %w", f.Path(), err)
	}
	return min(n, 1<<63-1), nil
}
