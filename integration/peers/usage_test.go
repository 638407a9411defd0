//go:build linux

package peers

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// Command lines begin like this.
const (
	anyApp = "/app\x00"
	webApp = anyApp + "web"
)

// text returns "" for the file of a process or control group that has ended.
func text(format string, args ...any) string {
	content, _ := os.ReadFile(fmt.Sprintf(format, args...))
	return string(content)
}

// numberAfter returns the number behind a key in a file of the kernel.
func numberAfter(content, key string) (n float64, err error) {
	_, rest, _ := strings.Cut(content, key)
	_, err = fmt.Sscan(rest, &n)
	return n, err
}

// processes divides the host's processes by the beginning of their command lines.
func (h *host) processes(prefix string) (with, without []int) {
	filepath.WalkDir(h.Path("/sys/fs/cgroup"), func(path string, e fs.DirEntry, err error) error {
		if err != nil || !e.IsDir() {
			return nil
		}
		for field := range strings.FieldsSeq(text("%s/cgroup.procs", path)) {
			if pid, _ := strconv.Atoi(field); strings.HasPrefix(text("/proc/%d/cmdline", pid), prefix) {
				with = append(with, pid)
			} else {
				without = append(without, pid)
			}
		}
		return nil
	})
	return with, without
}

func (h *host) copies() []int {
	pids, _ := h.processes(webApp)
	return pids
}

// cpuSeconds is the CPU time of the whole host without that of its running apps. Commands of the
// benchmark are outside the host's control group.
func (h *host) cpuSeconds() float64 {
	micros, err := numberAfter(text("%s/cpu.stat", h.Path("/sys/fs/cgroup")), "usage_usec")
	check(h.b, err)
	total := time.Duration(micros) * time.Microsecond
	apps, _ := h.processes(anyApp)
	for _, pid := range apps {
		var used unix.Timespec
		if unix.ClockGettime(int32(^pid<<3|2), &used) == nil { // the id of clock_getcpuclockid(3)
			total -= time.Duration(used.Nano())
		}
	}
	return total.Seconds()
}

func (h *host) receivedMB() float64 {
	bytes, err := numberAfter(text("/proc/%d/net/dev", h.Leader()), " eth0:")
	check(h.b, err)
	return bytes / 1e6
}

// writtenMB flushes the data disk, and reads the counter of its block device.
func (h *host) writtenMB() float64 {
	dir, err := os.Open(h.Path(dataDisk))
	check(h.b, err)
	defer dir.Close()
	var st unix.Stat_t
	check(h.b, unix.Syncfs(int(dir.Fd())))
	check(h.b, unix.Fstat(int(dir.Fd()), &st))
	var skip, sectors float64
	_, err = fmt.Sscan(text("/sys/dev/block/%d:%d/stat", unix.Major(st.Dev), unix.Minor(st.Dev)), &skip, &skip, &skip, &skip, &skip, &skip, &sectors)
	check(h.b, err)
	return sectors * 512 / 1e6
}

// footprint is of all processes but the apps. Memory is the proportional set size.
type footprint struct{ mb, anonymousMB, processes float64 }

func (h *host) footprint() (f footprint) {
	_, pids := h.processes(anyApp)
	for _, pid := range pids {
		rollup := text("/proc/%d/smaps_rollup", pid)
		all, _ := numberAfter(rollup, "\nPss:")
		if anonymous, err := numberAfter(rollup, "\nPss_Anon:"); err == nil {
			f = footprint{f.mb + all/1024, f.anonymousMB + anonymous/1024, f.processes + 1}
		}
	}
	return f
}

// meter reads a counter of each host, and returns a function that returns their growth since.
func meter(hosts []*host, counter func(*host) float64) func() []float64 {
	var before []float64
	for _, h := range hosts {
		before = append(before, counter(h))
	}
	return func() (growth []float64) {
		for i, h := range hosts {
			growth = append(growth, counter(h)-before[i])
		}
		return growth
	}
}

// rewrite gives the host its own files of programs, all written in the same way. Hosts would
// otherwise share the memory of those in their image.
func (h *host) rewrite(programs string) {
	h.sh(`for name in %s; do p=$(realpath $(command -v $name)); cp $p $p.new; mv $p.new $p; sync $p; done`, programs)
}
