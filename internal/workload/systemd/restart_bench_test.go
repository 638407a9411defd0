//go:build linux

package systemd

import (
	"encoding/binary"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/process"
	"github.com/ganglion-mesh/ganglion/internal/workload/workloadtest"
)

const (
	benchUnits  = 50
	benchRounds = restartBurst - 1 // PID 1 restarts one unit only this often in a burst
)

// target is a supervisor that keeps copies of the program running.
type target struct {
	name    string
	rounds  int      // in which each of its copies is killed
	outputs []string // where each stamps when it begins to execute
}

// BenchmarkRestart measures from a kill to the first own instruction of the next start.
// All targets run the same static program and are killed alternately, so that they see the
// same load; each unit has been idle for some seconds by then. The targets are: the C
// floor; a copy of the process driver at this process's ordinary priority, which is lower
// than an agent's; an optimal hand-written unit; the same with this driver's isolation; a
// copy of this driver; a copy with a host user (run.user), which needs no mount namespace;
// a copy of an image; and a singleton, which its keeper restarts inside the namespace. The
// cost of a namespace rises with the host's mounts, so their number is reported.
// "saturated" adds two busy loops per core.
func BenchmarkRestart(b *testing.B) {
	needSystemd(b)
	b.Run("idle", func(b *testing.B) { benchRestart(b, 0) })
	b.Run("saturated", func(b *testing.B) { benchRestart(b, 2*runtime.NumCPU()) })
}

func benchRestart(b *testing.B, hogs int) {
	targets := benchTargets(b)
	for range hogs {
		spin(b)
	}
	took := map[string][]time.Duration{}
	for range b.N {
		for round := range benchRounds {
			for i := range benchUnits {
				for _, n := range rand.Perm(len(targets)) {
					if t := targets[n]; round < t.rounds {
						took[t.name] = append(took[t.name], kill(b, t.outputs[i%len(t.outputs)]))
					}
				}
			}
		}
	}
	ms := func(name string, q int) float64 {
		all := took[name]
		slices.Sort(all)
		return float64(all[(len(all)-1)*q/100]) / 1e6
	}
	for _, t := range targets {
		b.ReportMetric(ms(t.name, 50), t.name+"-p50-ms")
		b.ReportMetric(ms(t.name, 99), t.name+"-p99-ms")
	}
	b.ReportMetric(ms("driver", 50)/ms("plain-private", 50), "driver/plain-private")
	b.ReportMetric(ms("driver-named", 50)/ms("plain", 50), "driver-named/plain")
	b.ReportMetric(ms("driver-image", 50)/ms("driver", 50), "driver-image/driver")
	mounts, err := os.ReadFile("/proc/1/mountinfo")
	if err != nil {
		b.Fatal(err)
	}
	b.ReportMetric(float64(strings.Count(string(mounts), "\n")), "mounts")
	b.ReportMetric(0, "ns/op")
}

func benchTargets(b *testing.B) []target {
	stamp := beside(b, "stamp")
	image, d := workloadtest.Image(b, stamp), fresh(b, dataDir(b))
	private := []string{"-p", "DynamicUser=yes", "-p", "StateDirectory=gt-bench"}
	copyOf := func(app string, i int, change func(*workload.Spec)) (output string) {
		s := specOf(app, i, []string{stamp})
		change(&s)
		start(b, d, s, 1)
		path, _ := d.out.Paths(s.ID)
		return path
	}
	targets := []target{
		{"floor", benchRounds, []string{startFloor(b, beside(b, "floor"), stamp)}},
		{"process", benchRounds, []string{startProcess(b, stamp)}},
		{name: "plain", rounds: benchRounds}, {name: "plain-private", rounds: benchRounds},
		{name: "driver", rounds: benchRounds}, {name: "driver-named", rounds: benchRounds}, {name: "driver-image", rounds: benchRounds},
		{name: "driver-keeper", rounds: 1}, // the keeper delays a second restart within its lease
	}
	begin := map[string]func(i int) (output string){
		"plain":         func(i int) string { return plainUnit(b, stamp, "gt-plain-"+strconv.Itoa(i), nil) },
		"plain-private": func(i int) string { return plainUnit(b, stamp, "gt-private-"+strconv.Itoa(i), private) },
		"driver":        func(i int) string { return copyOf("bench", i, func(s *workload.Spec) { s.SelfHeal = true }) },
		"driver-named": func(i int) string {
			return copyOf("named", i, func(s *workload.Spec) { s.SelfHeal, s.User = true, "nobody" })
		},
		"driver-image": func(i int) string {
			return copyOf("image", i, func(s *workload.Spec) {
				s.SelfHeal, s.Package, s.Container, s.Command = true, image, &workload.Container{}, []string{"/usr/bin/stamp"}
			})
		},
		"driver-keeper": func(i int) string {
			return copyOf("kept", i, func(s *workload.Spec) { s.Lease = leasedSpec(nil, time.Hour).Lease })
		},
	}
	for n := range targets {
		t := &targets[n]
		for i := 0; i < benchUnits && begin[t.name] != nil; i++ {
			t.outputs = append(t.outputs, begin[t.name](i))
		}
	}
	return targets
}

// beside finds a program of internal/workload/process/testdata that was compiled into the
// directory of this one, as integration/nspawn does.
func beside(b *testing.B, name string) string {
	b.Helper()
	path := filepath.Join(filepath.Dir(os.Args[0]), name)
	if _, err := os.Stat(path); err != nil {
		b.Skipf("needs %s beside the tests: %v", name, err)
	}
	return path
}

// spin keeps a core busy.
func spin(b *testing.B) {
	b.Helper()
	run(b, exec.Command("/bin/sh", "-c", "while :; do :; done"))
}

// run runs a program until the benchmark ends.
func run(b *testing.B, cmd *exec.Cmd) {
	b.Helper()
	if err := cmd.Start(); err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
}

func startFloor(b *testing.B, floor, stamp string) (output string) {
	b.Helper()
	output = filepath.Join(b.TempDir(), "out")
	out, err := os.OpenFile(output, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		b.Fatal(err)
	}
	defer out.Close()
	cmd := exec.Command(floor, stamp)
	cmd.Stdout = out
	run(b, cmd)
	return output
}

// startProcess keeps a copy of the process driver running as supervision does.
func startProcess(b *testing.B, stamp string) (output string) {
	b.Helper()
	dir := dataDir(b)
	if err := os.Chmod(dir, 0o711); err != nil {
		b.Fatal(err)
	}
	d, err := process.New(process.Config{Dir: dir, Host: "h1"})
	if err != nil {
		b.Fatal(err)
	}
	s := specOf("bench", 1, []string{stamp})
	h, err := d.Start(b.Context(), s, 1)
	if err != nil {
		b.Fatal(err)
	}
	var all sync.WaitGroup
	quit := make(chan struct{})
	all.Go(func() {
		for n := 2; err == nil; n++ {
			select {
			case <-h.Exited():
				h, err = d.Start(b.Context(), s, n)
			case <-quit:
				err = h.Stop(ctxFor(b), syscall.SIGKILL, 0)
				return
			}
		}
	})
	b.Cleanup(func() {
		close(quit)
		all.Wait()
		d.Close()
		if err != nil {
			b.Error(err)
		}
	})
	return filepath.Join(dir, "output", "bench", "1", "stdout.log")
}

// plainUnit starts a unit with RestartSec=0 and returns where its output goes.
func plainUnit(b *testing.B, program, unit string, props []string) (output string) {
	b.Helper()
	output = filepath.Join(b.TempDir(), "out")
	args := append([]string{"--quiet", "--unit=" + unit, "-p", "Type=exec", "-p", "Restart=always", "-p", "RestartSec=0",
		"-p", "StandardOutput=append:" + output}, props...)
	if out, err := exec.Command("systemd-run", append(args, program)...).CombinedOutput(); err != nil {
		b.Fatalf("%v: %s", err, out)
	}
	b.Cleanup(func() { _ = exec.Command("systemctl", "stop", unit).Run() })
	return output
}

// kill kills the program that stamped last, at a random phase, and returns when the next
// one was executing.
func kill(b *testing.B, output string) time.Duration {
	b.Helper()
	<-time.After(3*time.Millisecond + time.Duration(rand.IntN(4000))*time.Microsecond)
	pid, _, size := lastStamp(b, output, 0)
	begun := monotonic()
	if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
		b.Fatal(err)
	}
	_, at, _ := lastStamp(b, output, size)
	return time.Duration(at - begun)
}

func monotonic() int64 {
	var ts unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_MONOTONIC, &ts)
	return ts.Nano()
}

// lastStamp waits until an output is longer than after, and returns its last stamp and its
// size.
func lastStamp(b *testing.B, output string, after int) (pid int, at int64, size int) {
	b.Helper()
	var raw []byte
	waittest.Until(b, "a stamp", func() bool {
		raw, _ = os.ReadFile(output)
		return len(raw) > after && len(raw)%16 == 0
	})
	last := raw[len(raw)-16:]
	return int(binary.NativeEndian.Uint64(last)), int64(binary.NativeEndian.Uint64(last[8:])), len(raw)
}

// BenchmarkStart measures a whole start by the agent, which is what a restart
// beyond PID 1's limit, a placement and an upgrade cost.
func BenchmarkStart(b *testing.B) {
	needSystemd(b)
	d := fresh(b, dataDir(b))
	const rounds = 50
	var took []time.Duration
	for range b.N {
		s := specOf("bench", 1, []string{"sleep", "1000"})
		for n := range rounds {
			begun := time.Now()
			h := start(b, d, s, n+1)
			took = append(took, time.Since(begun))
			if err := h.Stop(ctxFor(b), syscall.SIGTERM, patience); err != nil {
				b.Fatal(err)
			}
		}
	}
	slices.Sort(took)
	b.ReportMetric(float64(took[len(took)/2])/1e6, "p50-ms")
	b.ReportMetric(0, "ns/op")
}
