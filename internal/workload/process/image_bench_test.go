//go:build linux

package process

import (
	"encoding/json"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime/debug"
	"slices"
	"strconv"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/packages/image"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/container"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
	"github.com/ganglion-mesh/ganglion/internal/workload/workloadtest"
)

// imageSpecs returns the program stamp as a plain copy, in an image, and in an image as root, which
// is process 1 there. It also returns the image's file system.
func imageSpecs(b *testing.B) (specs map[string]workload.Spec, root string) {
	if err := container.Available(); err != nil {
		b.Skip(err)
	}
	prog := compile(b, "stamp")
	plain := workload.Spec{ID: workload.CopyID{App: "bench", N: 1}, Version: "v", Command: []string{prog}}
	user := plain
	user.Package, user.Container, user.Command = workloadtest.Image(b, prog), &workload.Container{}, []string{"/usr/bin/stamp"}
	asRoot := user
	asRoot.User = "root"
	return map[string]workload.Spec{"plain": plain, "user": user, "root": asRoot}, filepath.Join(user.Package, image.RootDir)
}

// BenchmarkImage times a static C program until its first instruction: from the SIGKILL of its
// last start, and from the first start of a new generation, which mounts. crun gets a bundle whose
// root is mounted already, with the namespaces of a root copy, and is run again as soon as it returns.
func BenchmarkImage(b *testing.B) {
	specs, root := imageSpecs(b)
	own := specs["root"]
	own.Container = &workload.Container{Network: intent.NetworkOwn, Net: workloadtest.Network(b, intent.NetworkOwn)}
	specs["own"] = own
	for b.Loop() {
		subjects := map[string]*subject{"crun": crunSubject(b, root)}
		for name, spec := range specs {
			subjects[name] = drivenSubject(b, spec)
		}
		restarts, starts := map[string][]time.Duration{}, map[string][]time.Duration{}
		for range kills / 2 {
			for name, s := range subjects {
				settle()
				starts[name] = append(starts[name], s.timed(b, func() { s.start(true) }))
				ended := make(chan struct{})
				go func() {
					defer close(ended)
					s.wait()
					s.start(false)
				}()
				pid := s.pid()
				settle()
				restarts[name] = append(restarts[name], s.timed(b, func() { _ = syscall.Kill(pid, syscall.SIGKILL); <-ended }))
				_ = syscall.Kill(s.pid(), syscall.SIGKILL)
				s.wait()
			}
		}
		b.ReportMetric(0, "ns/op")
		for name := range subjects {
			b.ReportMetric(median(restarts[name]), name+"-restart-µs")
			b.ReportMetric(median(starts[name]), name+"-start-µs")
		}
		b.ReportMetric(median(restarts["own"])/median(restarts["root"]), "own-restart/root")
		for _, name := range []string{"user", "root"} {
			b.ReportMetric(median(restarts[name])/median(restarts["plain"]), name+"-restart/plain")
			b.ReportMetric(median(starts[name])/median(starts["crun"]), name+"-start/crun")
		}
	}
}

func median(times []time.Duration) float64 {
	slices.Sort(times)
	return float64(times[len(times)/2].Microseconds())
}

// subject is something that runs the program stamp.
type subject struct {
	start  func(anew bool)
	wait   func()     // for the end of the last start
	pid    func() int // of the program, on the host
	stamps func() *os.File
}

// timed returns the time from the call of f to the next stamp.
func (s *subject) timed(b *testing.B, f func()) time.Duration {
	begun := monotonic()
	f()
	return time.Duration((&target{stamps: s.stamps()}).next(b) - begun)
}

// opened returns a function that opens a file once, at its first call.
func opened(b *testing.B, path string) func() *os.File {
	var f *os.File
	return func() *os.File {
		if f == nil {
			var err error
			if f, err = os.Open(path); err != nil {
				b.Fatal(err)
			}
			b.Cleanup(func() { f.Close() })
		}
		return f
	}
}

func drivenSubject(b *testing.B, spec workload.Spec) *subject {
	d := fresh(b, Config{})
	path, _ := d.out.Paths(spec.ID)
	var h atomic.Pointer[workload.Handle]
	return &subject{
		start: func(anew bool) {
			if anew {
				spec.Generation++
			}
			next, err := d.Start(b.Context(), spec, 1)
			if err != nil {
				b.Error(err)
			}
			h.Store(&next)
		},
		wait:   func() { <-(*h.Load()).Exited() },
		pid:    func() int { return (*h.Load()).Instance().Pid },
		stamps: opened(b, path),
	}
}

func crunSubject(b *testing.B, root string) *subject {
	if _, err := exec.LookPath("crun"); err != nil {
		b.Skip("needs crun")
	}
	bundle := b.TempDir()
	mount := func(at, kind string) map[string]any {
		return map[string]any{"destination": at, "type": kind, "source": kind}
	}
	config, err := json.Marshal(map[string]any{
		"ociVersion": "1.0.0", "root": map[string]any{"path": root},
		"process": map[string]any{"args": []string{"/usr/bin/stamp"}, "cwd": "/", "user": map[string]int{"uid": 0, "gid": 0}},
		"mounts":  []any{mount("/proc", "proc"), mount("/dev", "tmpfs"), mount("/dev/pts", "devpts"), mount("/dev/shm", "tmpfs"), mount("/sys", "sysfs")},
		"linux":   map[string]any{"namespaces": []any{map[string]string{"type": "mount"}, map[string]string{"type": "pid"}}},
	})
	path, pidFile := filepath.Join(bundle, "stamps"), filepath.Join(bundle, "pid")
	out, unopened := os.OpenFile(path, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err := errors.Join(err, unopened, os.WriteFile(filepath.Join(bundle, "config.json"), config, 0o600)); err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { out.Close() })
	var cmd atomic.Pointer[exec.Cmd]
	runs, started := make(chan *exec.Cmd), make(chan error)
	b.Cleanup(func() { close(runs) })
	go program.RunOnDedicatedThread(func() { // crun refuses a host with both versions of cgroups, so it is shown one
		err := unix.Unshare(unix.CLONE_NEWNS)
		if err == nil {
			err = unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, "")
		}
		if err == nil {
			_ = unix.Unmount("/sys/fs/cgroup/unified", unix.MNT_DETACH) // only such a host has it
		}
		for run := range runs {
			started <- errors.Join(err, run.Start())
		}
	})
	return &subject{
		start: func(bool) {
			_ = os.Remove(pidFile)
			run := exec.Command("crun", "--root", filepath.Join(bundle, "state"), "run", "--bundle", bundle, "--pid-file", pidFile, "bench")
			run.Stdout, run.Stderr = out, os.Stderr
			runs <- run
			if err := <-started; err != nil {
				b.Error(err)
			}
			cmd.Store(run)
		},
		wait: func() { _ = cmd.Load().Wait() },
		pid: func() (pid int) {
			waittest.Until(b, "crun to write the pid", func() bool {
				text, _ := os.ReadFile(pidFile)
				pid, _ = strconv.Atoi(string(text))
				return pid > 0
			})
			return pid
		},
		stamps: opened(b, path),
	}
}

// BenchmarkImageMemory reports what one more copy costs the whole machine, the kernel included. It
// needs a quiet machine.
func BenchmarkImageMemory(b *testing.B) {
	const copies = 200
	specs, _ := imageSpecs(b)
	for b.Loop() {
		cost := map[string]float64{}
		for _, name := range []string{"plain", "user", "root"} { // all stay, so that none reuses the memory of another
			d, spec, before := fresh(b, Config{}), specs[name], usedKiB(b)
			for spec.ID.N = range copies {
				start(b, d, spec, 1)
			}
			cost[name] = (usedKiB(b) - before) / copies
		}
		b.ReportMetric(0, "ns/op")
		b.ReportMetric(cost["plain"], "plain-KiB")
		b.ReportMetric(cost["user"]-cost["plain"], "user-more-KiB")
		b.ReportMetric(cost["root"]-cost["plain"], "root-more-KiB")
	}
}

// usedKiB returns the memory that the kernel cannot reclaim. It empties the machine's caches.
func usedKiB(b *testing.B) (sum float64) {
	debug.FreeOSMemory()
	unix.Sync()
	dropped := os.WriteFile("/proc/sys/vm/drop_caches", []byte("3"), 0)
	info, unread := os.ReadFile("/proc/meminfo")
	slabs, err := os.ReadFile("/proc/slabinfo")
	if err := errors.Join(dropped, unread, err); err != nil {
		b.Fatal(err)
	}
	number := func(text []byte) float64 {
		n, _ := strconv.ParseFloat(string(text), 64)
		return n
	}
	for _, m := range regexp.MustCompile(`(?m)^(?:AnonPages|Shmem|KernelStack|PageTables|Percpu): +(\d+)`).FindAllSubmatch(info, -1) {
		sum += number(m[1])
	}
	for _, m := range regexp.MustCompile(`(?m)^\S+ +(\d+) +\d+ +(\d+)`).FindAllSubmatch(slabs, -1) { // objects in use, and their size
		sum += number(m[1]) * number(m[2]) / 1024
	}
	return sum
}
