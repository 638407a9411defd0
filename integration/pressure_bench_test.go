package integration

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/integration/rig"
)

// BenchmarkReflexOnPressure measures from the instant at which memory stalls reach 5 % of the
// last second to the handler of the signal that a reflex sends. It reads the kernel's counter
// each millisecond. It uses whole agents that all see the same pressure, with one rule and one
// copy for each action. The agents run with and without access to the kernel's triggers
// (CAP_SYS_RESOURCE).
func BenchmarkReflexOnPressure(b *testing.B) {
	b.Run("triggers", func(b *testing.B) {
		if has, err := unix.PrctlRetInt(unix.PR_CAPBSET_READ, unix.CAP_SYS_RESOURCE, 0, 0, 0); err != nil || has != 1 {
			b.Skip("needs CAP_SYS_RESOURCE")
		}
		benchPressure(b)
	})
	b.Run("no-triggers", func(b *testing.B) {
		benchPressure(b, "setpriv", "--bounding-set=-sys_resource", "--inh-caps=-sys_resource")
	})
}

func benchPressure(b *testing.B, under ...string) {
	const hosts, crossings = 3, 10
	const mark = 0.05
	stamp := compileC(b, "stamp")
	w := openWaited(b)
	bare := startBare(b, stamp)

	r := rig.New(b, hosts)
	r.Under = under
	for _, h := range r.Hosts {
		h.StartAgent()
		h.Must("init", "--name", "bench")
		h.Must("apply", h.File("bench.hcl", fmt.Sprintf("app \"hand\" {\n  count = %d\n  run { command = [%q] }\n}\n", crossings, stamp)))
	}
	thrash := startThrashing(b, r.Hosts[0])

	var took []time.Duration
	for b.Loop() {
		for n := range crossings {
			w.calm(b, mark) // or the rules would fire as soon as they are applied
			sizes := make([]int64, hosts)
			for i, h := range r.Hosts {
				rule := fmt.Sprintf("reflex \"psi%d\" {\n  when = \"host.psi.memory.some_1s >= %g\"\n"+
					"  act = [signal(\"hand/%d\", \"SIGUSR1\")]\n  cooldown = \"10m\"\n  limit = \"1/10m\"\n}\n", n, mark, n)
				h.Must("apply", h.File("rule.hcl", rule))
				rig.Await(b, func() error { return rulesReady(h, n+1) })
				atOnce(b, h, n)
				_, _, sizes[i] = lastStamp(b, stamps(h, n), 0)
			}

			crossed := w.crossing(b, mark, thrash, bare)
			if crossed == 0 && len(took) == 0 {
				b.Skip("no pressure can be made here")
			}
			if crossed == 0 {
				break // report the samples taken so far
			}

			for i, h := range r.Hosts {
				_, at, _ := lastStamp(b, stamps(h, n), sizes[i])
				took = append(took, max(0, time.Duration(at-crossed)))
			}
			thrash(false)
		}
	}
	reportActs(b, took, bare.took)
}

// stamps returns the file in which a copy of hand records the time of each signal.
func stamps(h *rig.Host, n int) string {
	return filepath.Join(h.DataDir(), "output", "hand", strconv.Itoa(n), "stdout.log")
}

// startThrashing starts a copy that keeps rereading its files. Most but not all of them fit
// into its memory cgroup, because the kernel counts stalls only for pages that were in use
// when they were evicted. The copy starts paused; the returned function resumes or pauses it.
func startThrashing(b *testing.B, h *rig.Host) (thrash func(on bool)) {
	b.Helper()
	script := "cd $STATE_DIR; for f in 1 2 3 4 5 6 7 8; do head -c 3145728 /dev/zero >$f; done; sync; kill -STOP $$; " +
		"for f in 1 2 3 4 5 6 7 8; do while :; do cat $f >/dev/null; done & done; wait"
	h.Must("apply", h.File("thrash.hcl",
		fmt.Sprintf("app \"thrash\" {\n  run { command = [\"/bin/sh\", \"-c\", %q] }\n  resources { memory = \"16MiB\" }\n}\n", script)))
	st, err := status(h, "thrash")
	if err != nil {
		b.Fatal(err)
	}
	pid := pids(st, h.Name)["thrash/0"]
	rig.Await(b, func() error {
		stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
		if err == nil && !strings.Contains(string(stat), ") T ") {
			err = errors.New("it does not stop")
		}
		return err
	})
	return func(on bool) {
		sig := map[bool]syscall.Signal{true: syscall.SIGCONT, false: syscall.SIGSTOP}[on]
		if err := syscall.Kill(-pid, sig); err != nil {
			b.Fatal(err)
		}
	}
}

// waited holds the last second's readings of the kernel's counter of memory stall time.
type waited struct {
	f        *os.File
	readings []waitedAt // oldest first
}

type waitedAt struct{ at, total int64 } // ns, µs

// openWaited skips where the kernel keeps no such count.
func openWaited(b *testing.B) *waited {
	b.Helper()
	f, err := os.Open("/proc/pressure/memory")
	if err != nil {
		b.Skipf("needs pressure stall information: %v", err)
	}
	b.Cleanup(func() { f.Close() })
	return &waited{f: f}
}

// calm waits for a second with almost no memory stalls.
func (w *waited) calm(b *testing.B, mark float64) {
	b.Helper()
	w.readings = w.readings[:0]
	if !w.until(b, func(share float64, whole bool) bool { return whole && share < mark/5 }) {
		b.Fatal("other tasks wait for memory all the while")
	}
}

// crossing starts the thrashing, and returns the time at which stalls reached the share mark
// of a second. It returns 0 after half a minute, because the kernel sometimes counts few
// stalls.
func (w *waited) crossing(b *testing.B, mark float64, thrash func(on bool), x *bare) (at int64) {
	b.Helper()
	defer hurry(b)()
	w.calm(b, mark)
	thrash(true)
	if !w.until(b, func(share float64, _ bool) bool { return share >= mark }) {
		return 0
	}
	at = w.readings[len(w.readings)-1].at
	x.tell(b, at)
	return at
}

// until reads the counter each millisecond until wanted returns true, and reports whether that
// happened within half a minute.
func (w *waited) until(b *testing.B, wanted func(share float64, whole bool) bool) bool {
	b.Helper()
	for late := time.Now().Add(30 * time.Second); time.Now().Before(late); {
		if wanted(w.read(b)) {
			return true
		}
		_ = unix.Nanosleep(&unix.Timespec{Nsec: 1_000_000}, nil) // the runtime's timers are less precise
	}
	return false
}

// read returns the share of the last second in which tasks were stalled. whole is false until
// a second after the first reading.
func (w *waited) read(b *testing.B) (share float64, whole bool) {
	var buf [256]byte
	n, err := w.f.ReadAt(buf[:], 0)
	if n == 0 {
		b.Fatal(err)
	}
	var avg [3]float64
	now := waitedAt{at: monotonic()}
	if _, err := fmt.Sscanf(string(buf[:n]), "some avg10=%f avg60=%f avg300=%f total=%d", &avg[0], &avg[1], &avg[2], &now.total); err != nil {
		b.Fatalf("%q: %v", buf[:n], err)
	}
	for len(w.readings) > 1 && now.at-w.readings[1].at >= time.Second.Nanoseconds() {
		w.readings = w.readings[1:]
	}
	w.readings = append(w.readings, now)
	first := w.readings[0]
	return float64(now.total-first.total) * 1e3 / float64(time.Second), now.at-first.at >= time.Second.Nanoseconds()
}
