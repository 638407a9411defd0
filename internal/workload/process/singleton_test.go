//go:build linux

package process

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/bootclock"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

func leasedShell(n int, script string, in time.Duration) workload.Spec {
	s := shell(n, script)
	s.Lease = &workload.Lease{Token: 7, Deadline: bootclock.Now() + in, Signal: syscall.SIGTERM}
	return s
}

// family is a copy that ignores SIGTERM. Its daemon has left its session and its parents,
// and has cleared its environment except for the path.
const family = `(setsid env -i /bin/sh -c 'trap "" TERM; echo $$ >'$STATE_DIR/pid.new'; mv '$STATE_DIR/pid.new' '$STATE_DIR/pid'; sleep 1000' &); trap "" TERM; sleep 1000`

// daemonOf waits for a daemon's pid; 0 if the lease is over before.
func daemonOf(t *testing.T, d *Driver, s workload.Spec) (pid int) {
	t.Helper()
	file := filepath.Join(d.dirs.copyDir(s.ID), stateDir, "pid")
	waittest.Until(t, "the daemon", func() bool {
		b, _ := os.ReadFile(file)
		pid, _ = strconv.Atoi(strings.TrimSpace(string(b)))
		return pid > 0 || bootclock.Now() > s.Lease.Deadline
	})
	_ = os.Remove(file)
	return pid
}

// inTime runs f with a short lease, and with longer ones if the machine is too busy for f
// to finish its setup in time.
func inTime(t *testing.T, f func(in time.Duration) bool) {
	t.Helper()
	for in := time.Second; !f(in); in *= 2 {
		if in > time.Minute {
			t.Fatal("no lease is long enough")
		}
	}
}

// outran reports whether a daemon has outlived its copy, and kills it. Without a cgroup,
// that can happen when a starved keeper is killed by its own timer, which ends only the
// copy's first process. It must not happen on every attempt.
func outran(t *testing.T, daemon int) bool {
	t.Helper()
	for begun := bootclock.Now(); alive(daemon); <-time.After(5 * time.Millisecond) {
		if bootclock.Now()-begun > 2*time.Second {
			t.Log("the keeper came too late for a daemon of its copy")
			_ = syscall.Kill(daemon, syscall.SIGKILL)
			return true
		}
	}
	return false
}

// suspend sends SIGSTOP to a process and waits until it has stopped.
func suspend(t *testing.T, pid int) {
	t.Helper()
	if err := syscall.Kill(pid, syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	waittest.Until(t, "the process is stopped", func() bool {
		st, err := program.ReadStat(pid)
		return err != nil || st.State == 'T'
	})
}

func startLeased(t *testing.T, d *Driver, s workload.Spec) *singletonHandle {
	t.Helper()
	h, err := d.Start(ctxOf(t), s, 1)
	if err != nil {
		t.Fatal(err)
	}
	return h.(*singletonHandle)
}

// A daemon that the driver cannot find is still a descendant of the keeper. It ends with
// the lease, and with a stop.
func TestDaemonizedChildrenAreKilledOnLeaseExpiryAndOnStop(t *testing.T) {
	modes(t, func(t *testing.T, cfg Config) {
		d := fresh(t, cfg)
		inTime(t, func(in time.Duration) bool {
			s := leasedShell(1, family, in)
			h, err := d.Start(ctxOf(t), s, 1)
			if err != nil {
				return false
			}
			daemon := daemonOf(t, d, s)
			if e := exitFrom(t, h); !e.Fenced || bootclock.Now() < s.Lease.Deadline {
				t.Errorf("exit %+v", e)
			}
			if alive(h.Instance().Pid) {
				t.Error("the lease is over, and the copy runs")
			}
			return daemon != 0 && !outran(t, daemon)
		})
		s := leasedShell(2, family, time.Hour)
		h := startLeased(t, d, s)
		daemon := daemonOf(t, d, s)
		stop(t, h, 0)
		if alive(daemon) || alive(h.Instance().Pid) {
			t.Error("stopped, and something of the copy runs")
		}
	})
}

// A copy dies with its killed keeper. The driver kills the orphans that it can find, and
// then reports the exit.
func TestSingletonDiesWhenTheProcessEnforcingItsLeaseIsKilled(t *testing.T) {
	modes(t, func(t *testing.T, cfg Config) {
		d := fresh(t, cfg)
		script := strings.Replace(family, "env -i ", "", 1)
		for n := 1; n <= 2; n++ {
			s := leasedShell(1, script, time.Hour)
			h := startLeased(t, d, s)
			daemon, pid := daemonOf(t, d, s), h.Instance().Pid
			if err := syscall.Kill(h.process.inst.Pid, syscall.SIGKILL); err != nil {
				t.Fatal(err)
			}
			if e := exitFrom(t, h); e.Signal != syscall.SIGKILL || e.Fenced || e.Successor != nil {
				t.Errorf("exit %+v", e)
			}
			if alive(pid) || alive(daemon) {
				t.Errorf("the exit is told; copy runs %v, daemon %v", alive(pid), alive(daemon))
			}
		}
	})
}

// An exiting process shows no mark, but still holds its files, locks and ports. The driver
// waits for it before it reports the copy's exit.
func TestExitAfterAKilledKeeperIsReportedOnlyWhenAllProcessesAreGone(t *testing.T) {
	modes(t, func(t *testing.T, cfg Config) {
		d := fresh(t, cfg)
		s := leasedShell(1, fmt.Sprintf(`(%s=stuffed setsid %s &); exec sleep 1000`, roleVar, self(t)), time.Hour)
		h := startLeased(t, d, s)
		daemon := daemonOf(t, d, s)
		if err := syscall.Kill(h.process.inst.Pid, syscall.SIGKILL); err != nil {
			t.Fatal(err)
		}
		exitFrom(t, h)
		if alive(daemon) {
			t.Error("the exit is told, and a daemon of the copy is still in its end")
		}
	})
}

// The kernel kills a suspended keeper after its deadline. Stop kills a suspended keeper at
// once.
func TestSuspendedLeaseWatchdogIsKilledAtLeaseExpiryOrOnStop(t *testing.T) {
	modes(t, func(t *testing.T, cfg Config) {
		d := fresh(t, cfg)
		inTime(t, func(in time.Duration) bool {
			s := leasedShell(1, `trap "" TERM; exec sleep 1000`, in)
			h, err := d.Start(ctxOf(t), s, 1)
			if err != nil {
				return false
			}
			suspend(t, h.(*singletonHandle).process.inst.Pid)
			bites := bootclock.Now() < s.Lease.Deadline
			if e := exitFrom(t, h); !e.Fenced || bootclock.Now() < s.Lease.Deadline || alive(h.Instance().Pid) {
				t.Errorf("exit %+v, %s after the deadline", e, bootclock.Now()-s.Lease.Deadline)
			}
			return bites
		})
		h := startLeased(t, d, leasedShell(1, `trap "" TERM; exec sleep 1000`, time.Hour))
		suspend(t, h.process.inst.Pid)
		soon, cancel := context.WithTimeout(context.Background(), 50*time.Millisecond)
		if err := h.Extend(soon, 7, h.Lease().Deadline+1); err == nil {
			t.Error("a stopped keeper has answered")
		}
		cancel()
		stop(t, h, time.Hour)
		if alive(h.Instance().Pid) {
			t.Error("stopped, and it runs")
		}
	})
}

// A suspended or killed agent does not delay the end of a lease.
func TestLeaseExpiresWithoutAgent(t *testing.T) {
	for _, sig := range []syscall.Signal{syscall.SIGSTOP, syscall.SIGKILL} {
		t.Run(sig.String(), func(t *testing.T) {
			d := fresh(t, Config{})
			d.Close()
			inTime(t, func(in time.Duration) bool {
				s := leasedShell(1, family, in)
				agent, copies := startAgent(t, "agent", agentConfig{Dir: d.cfg.Dir, Start: []workload.Spec{s}})
				daemon, pid := daemonOf(t, d, s), copies[s.ID.String()]
				_ = agent.Process.Signal(sig)
				waittest.Until(t, "the copy's end", func() bool { return !alive(pid) })
				if outran(t, daemon) {
					_ = agent.Process.Kill()
					return false
				}
				now := bootclock.Now()
				if daemon != 0 && (now < s.Lease.Deadline || now > s.Lease.Deadline+5*time.Second) {
					t.Errorf("ended %s after the deadline", now-s.Lease.Deadline)
				}
				_ = agent.Process.Kill()
				return daemon != 0 && pid != 0
			})
		})
	}
}

// An agent that dies between the keeper's start and its record leaves a keeper without a
// copy. That keeper starts nothing and blocks no start.
func TestOrphanedLeaseKeeperExitsAndDoesNotBlockTheNextStart(t *testing.T) {
	d := fresh(t, Config{})
	s := leasedShell(1, "exec sleep 1000", time.Hour)
	p, err := d.prepare(t.Context(), s, d.out.Open)
	if err != nil {
		t.Fatal(err)
	}
	h, err := d.startLeaseKeeperProcess(p, 1)
	if err != nil {
		t.Fatal(err)
	}
	pid := h.inst.Pid
	next := open(t, d.cfg)
	if hs, err := next.Adopt(ctxOf(t)); err != nil || len(hs) != 0 {
		t.Fatalf("adopted %v, %v", hs, err)
	}
	waittest.Until(t, "the keeper's end", func() bool { return !alive(pid) })
	h2, err := next.Start(ctxOf(t), s, 1)
	if err != nil {
		t.Fatal(err)
	}
	stop(t, h2, 0)
	p.close()
}

// The copy of a singleton is confined as any other.
func TestSingletonCopyHasTheSamePrivilegesAsOtherCopies(t *testing.T) {
	needRoot(t)
	d := fresh(t, Config{})
	const look = "grep -E '^(Uid|Gid|Groups|Cap...|NoNewPrivs|SigIgn|SigBlk|Umask):' /proc/self/status; " +
		"ls -l /proc/self/fd | wc -l; cat /proc/self/oom_score_adj; exec sleep 1000"
	a, b := shell(1, look), leasedShell(2, look, time.Hour)
	start(t, d, a, 1)
	h := startLeased(t, d, b)
	lines := func(id workload.CopyID) (text string) {
		path, _ := d.out.Paths(id)
		waittest.Until(t, "output of "+id.String(), func() bool {
			b, _ := os.ReadFile(path)
			text = string(b)
			return strings.Count(text, "\n") == 14
		})
		return text
	}
	want, got := lines(a.ID), lines(b.ID)
	if got != want || want == "" {
		t.Errorf("a singleton's copy sees\n%s\nanother copy\n%s", got, want)
	}
	st, err := program.ReadStat(h.Instance().Pid)
	if err != nil || st.Session != h.Instance().Pid || st.Parent != h.process.inst.Pid {
		t.Errorf("%+v, %v", st, err)
	}
	stop(t, h, 0)
}
