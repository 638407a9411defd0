package integration

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/integration/rig"
)

// BenchmarkApply100 measures from the start of apply to 100 copies on five hosts executing, and
// to their being ready and reported so, beside the bare fork and exec of 100. A copy without a
// check must run for half a second before it counts as ready. Each figure is the median of five.
func BenchmarkApply100(b *testing.B) {
	const copies, rounds = 100, 5
	stamp := compileC(b, "stamp")
	r := rig.New(b, 5)
	r.Start()
	awaitAllVoters(b, r)
	var running, ready, bare []time.Duration
	for b.Loop() {
		for range rounds {
			app := "web" + strconv.Itoa(len(ready))
			intents := r.Hosts[0].File("web.hcl", fmt.Sprintf("app %q {\n count = %d\n run { command = [%q] }\n}\n", app, copies, stamp))
			begun := monotonic()
			r.Hosts[0].Must("apply", "--detach", intents)
			time.Sleep(500 * time.Millisecond) // none is ready before, and polls would compete with the starts
			rig.Await(b, func() error {
				st, err := status(r.Hosts[0], app)
				if err == nil && st.Ready != copies {
					err = fmt.Errorf("%d ready", st.Ready)
				}
				return err
			})
			ready = append(ready, time.Duration(monotonic()-begun))
			last := begun
			for _, h := range r.Hosts {
				for _, path := range must(filepath.Glob(filepath.Join(h.DataDir(), "output", app, "*", "stdout.log"))) {
					_, at, _ := lastStamp(b, path, 0)
					last = max(last, at)
				}
			}
			running = append(running, time.Duration(last-begun))
			r.Hosts[0].Must("stop", app) // after a delete, ext4 without a journal is slow to find free inodes
			bare = append(bare, forkExec(b, stamp, copies))
		}
	}
	median := func(d []time.Duration) float64 { return micros(slices.Sorted(slices.Values(d)), .5) / 1e3 }
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(median(running), "running-ms")
	b.ReportMetric(median(ready), "ready-ms")
	b.ReportMetric(median(bare), "forkexec-ms")
	b.ReportMetric(median(running)/median(bare), "running/forkexec")
	b.ReportMetric(median(ready)/median(bare), "ready/forkexec")
}

func awaitAllVoters(b testing.TB, r *rig.Rig) {
	rig.Await(b, func() error { return hasVoters(r.Hosts[0], 3) })
}

func hasVoters(h *rig.Host, n int) error {
	var m api.Mesh
	if err := h.Get("/v1/mesh", &m); err != nil {
		return err
	}
	if len(m.Voters) != n {
		return fmt.Errorf("voters %v", m.Voters)
	}
	return nil
}

func forkExec(b *testing.B, program string, n int) time.Duration {
	begun := time.Now()
	var all []*exec.Cmd
	for range n {
		cmd := exec.Command(program)
		if err := cmd.Start(); err != nil {
			b.Fatal(err)
		}
		all = append(all, cmd)
	}
	took := time.Since(begun)
	for _, cmd := range all {
		cmd.Process.Kill()
		cmd.Wait()
	}
	return took
}

// mostRSS is how much memory, in MB, an idle agent of a five-host mesh may have
// resident: a voter with its NATS server, and one without a vote. More than half of it is
// the program's own file, of which the kernel drops pages when memory is short.
func mostRSS(votes bool) float64 {
	if votes {
		return 50
	}
	return 40
}

// BenchmarkIdle prints what an idle agent of a five-host mesh costs: resident
// memory and share of a core, of voters with embedded NATS and of plain agents.
// The memory is held to its bound; the CPU depends on the machine.
func BenchmarkIdle(b *testing.B) {
	r := rig.New(b, 5)
	r.Start()
	awaitAllVoters(b, r)
	var peers []api.Peer
	if err := r.Hosts[0].Get("/v1/peers", &peers); err != nil {
		b.Fatal(err)
	}
	kind := func(h *rig.Host) string {
		for _, p := range peers {
			if p.Name == h.Name && p.Leader {
				return "leader"
			} else if p.Name == h.Name {
				return "voter"
			}
		}
		return "agent"
	}
	const settle, window = 20 * time.Second, 30 * time.Second
	for b.Loop() {
		time.Sleep(settle) // joins and elections die down
		before := map[string]time.Duration{}
		for _, h := range r.Hosts {
			before[h.Name] = rig.CPUTime(b, h.Pid())
		}
		time.Sleep(window)
		worst := map[string]float64{}
		for _, h := range r.Hosts {
			k := kind(h)
			cpu := 100 * float64(rig.CPUTime(b, h.Pid())-before[h.Name]) / float64(window)
			worst[k+"-cpu-%"] = max(worst[k+"-cpu-%"], cpu)
			worst[k+"-rss-MB"] = max(worst[k+"-rss-MB"], resident(b, h.Pid(), "VmRSS"))
			worst[k+"-own-MB"] = max(worst[k+"-own-MB"], resident(b, h.Pid(), "RssAnon"))
		}
		for name, v := range worst {
			b.ReportMetric(v, name)
			if k, memory := strings.CutSuffix(name, "-rss-MB"); memory && v > mostRSS(k != "agent") {
				b.Errorf("an idle %s has %.0f MB resident, want at most %.0f", k, v, mostRSS(k != "agent"))
			}
		}
	}
	b.ReportMetric(0, "ns/op")
}

// resident returns one figure of a process's memory in MB, such as VmRSS.
func resident(b testing.TB, pid int, field string) float64 {
	raw, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		b.Fatal(err)
	}
	for line := range strings.Lines(string(raw)) {
		if v, ok := strings.CutPrefix(line, field+":"); ok {
			kb, _ := strconv.ParseFloat(strings.Fields(v)[0], 64)
			return kb / 1024
		}
	}
	b.Fatalf("process %d has no %s", pid, field)
	return 0
}

// BenchmarkRestartByAgent measures the restart as a user sees it: from the SIGKILL of a copy
// to the new process executing, through a whole agent with its supervision, events and checks,
// beside the C floor and an earlier agent in the same run. That is the last release, or the binary
// that GANGLION_TEST_BEFORE names. The saturated cases add two busy loops per core. As "services",
// each agent, floor and loop has a CPU control group, as under systemd. As "sessions", autogroup
// scheduling applies, and a child that makes a session loses its core; so does that of a second floor.
func BenchmarkRestartByAgent(b *testing.B) {
	b.Run("idle", func(b *testing.B) { restartByAgent(b, 0, false) })
	b.Run("saturated-services", func(b *testing.B) { restartByAgent(b, 2*runtime.NumCPU(), true) })
	b.Run("saturated-sessions", func(b *testing.B) { restartByAgent(b, 2*runtime.NumCPU(), false) })
}

func restartByAgent(b *testing.B, hogs int, services bool) {
	const copies, rounds = 110, 2
	stamp, floor := compileC(b, "stamp"), compileC(b, "floor")

	r := rig.New(b, 2)
	if r.Hosts[1].Binary = os.Getenv("GANGLION_TEST_BEFORE"); r.Hosts[1].Binary == "" {
		r.Hosts[1].Binary = rig.Released(b, rig.LastRelease)
	}
	group := func(pid int) {
		if services {
			r.GroupCPU(pid)
		}
	}
	for _, h := range r.Hosts { // a mesh each
		h.Session = true
		h.StartAgent()
		group(h.Pid())
		h.Must("init", "--name", "bench")
		h.Must("apply", h.File("bench.hcl", fmt.Sprintf("app \"bench\" {\n count = %d\n run { command = [%q] }\n restart { limit = 1000 }\n}\n", copies, stamp)))
	}

	floors := [2]string{startFloor(b, floor, stamp, group), startFloor(b, compileC(b, "floor", "-DSESSION"), stamp, group)}
	for range hogs {
		hog := exec.Command("sh", "-c", "while :; do :; done")
		spawn(b, hog)
		group(hog.Process.Pid)
	}

	var agents, bares [2][]time.Duration
	for b.Loop() {
		for range rounds {
			time.Sleep(12 * time.Second) // after this uptime a copy counts as stable again
			for n := range copies {
				for i, h := range r.Hosts {
					agents[i] = append(agents[i], killAndTime(b, filepath.Join(h.DataDir(), "output", "bench", strconv.Itoa(n), "stdout.log")))
					for j, floor := range floors {
						bares[j] = append(bares[j], killAndTime(b, floor))
					}
				}
			}
		}
	}

	agent, before := slices.Sorted(slices.Values(agents[0])), slices.Sorted(slices.Values(agents[1]))
	bare, session := slices.Sorted(slices.Values(bares[0])), slices.Sorted(slices.Values(bares[1]))

	b.ReportMetric(0, "ns/op")
	b.ReportMetric(float64(len(agent)), "kills")
	b.ReportMetric(micros(agent, .5), "p50-µs")
	b.ReportMetric(micros(agent, .99), "p99-µs")
	b.ReportMetric(micros(bare, .5), "floor-p50-µs")
	b.ReportMetric(micros(bare, .99), "floor-p99-µs")
	b.ReportMetric(micros(agent, .5)/micros(bare, .5), "p50/floor")
	b.ReportMetric(micros(agent, .5)/micros(session, .5), "p50/session-floor")
	b.ReportMetric(micros(before, .99), "before-p99-µs")
	b.ReportMetric(micros(before, .5)/micros(bare, .5), "before-p50/floor")
}

// micros returns a quantile of the sorted durations d, in microseconds.
func micros(d []time.Duration, q float64) float64 {
	return float64(d[int(q*float64(len(d)-1))].Nanoseconds()) / 1e3
}

// compileC builds one of the C programs of the driver's own benchmark.
func compileC(b *testing.B, name string, flags ...string) string {
	b.Helper()
	dir, err := os.MkdirTemp("", "bench-")
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { os.RemoveAll(dir) })
	os.Chmod(dir, 0o755)
	bin := filepath.Join(dir, name)
	src := filepath.Join("..", "internal", "workload", "process", "testdata", name+".c")
	if out, err := exec.Command("cc", append(flags, "-O2", "-static", "-o", bin, src)...).CombinedOutput(); err != nil {
		b.Skipf("needs a C compiler: %v\n%s", err, out)
	}
	return bin
}

// startFloor runs the C floor and returns where its copies stamp.
func startFloor(b *testing.B, floor, stamp string, started func(pid int)) string {
	path := filepath.Join(b.TempDir(), "stamps")
	out, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		b.Fatal(err)
	}
	defer out.Close()
	cmd := exec.Command(floor, stamp)
	cmd.Stdout = out
	if err := cmd.Start(); err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() {
		cmd.Process.Kill()
		cmd.Wait()
	})
	started(cmd.Process.Pid)
	return path
}

// killAndTime kills the copy that stamped path last and returns how long it took
// until the next one was executing.
func killAndTime(b *testing.B, path string) time.Duration {
	time.Sleep(time.Duration(2000+rand.IntN(4000)) * time.Microsecond) // any phase
	pid, _, size := lastStamp(b, path, 0)
	begun := monotonic()
	if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
		b.Fatal(err)
	}
	_, at, _ := lastStamp(b, path, size)
	return time.Duration(at - begun)
}

// lastStamp waits until path is larger than size and reads its last stamp.
func lastStamp(b *testing.B, path string, size int64) (pid int, at, newSize int64) {
	const stampSize = 16
	rig.Await(b, func() error {
		f, err := os.Open(path)
		if err != nil {
			return err
		}
		defer f.Close()
		st, err := f.Stat()
		if err != nil || st.Size() <= size || st.Size()%stampSize != 0 {
			return fmt.Errorf("no new stamp in %s", path)
		}
		var rec [stampSize]byte
		if _, err := f.ReadAt(rec[:], st.Size()-stampSize); err != nil {
			return err
		}
		pid, at, newSize = int(binary.NativeEndian.Uint64(rec[:8])), int64(binary.NativeEndian.Uint64(rec[8:])), st.Size()
		return nil
	})
	return pid, at, newSize
}
