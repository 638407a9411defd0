package copies

import (
	"context"
	"syscall"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/workloadtest"
)

// leased runs f in a bubble, with a rig that uses its host's clock, as the lease of a singleton
// requires.
func leased(t *testing.T, f func(t *testing.T, r *rig)) {
	t.Helper()
	bubble(t, func(t *testing.T, r *rig) {
		r.kill()
		r.cfg.BootClock = func() (string, time.Duration) { return "boot", r.host.Now() }
		r.boot()
		f(t, r)
	})
}

// give assigns the singleton db and its lease to the Manager. Token 0 means no lease.
func (r *rig) give(token, generation uint64, edit ...func(*state.Assignment)) {
	edit = append(edit, func(a *state.Assignment) { a.Spec.Singleton = true })
	s := state.HostAssignments{MeshID: "m", Host: "h1", Index: 100, Assignments: []state.Assignment{assign("db", 0, generation, edit...)}}
	if token != 0 {
		s.Leases = []state.HeldLease{{App: "db", Token: token, Boot: "boot", Hold: 10 * time.Second, Fence: 3 * time.Second}}
	}
	r.m.Set(s)
	pass(time.Millisecond)
}

// renew acknowledges a renewal sent now.
func (r *rig) renew(token uint64) {
	r.t.Helper()
	if err := r.m.ExtendLease(r.t.Context(), "db", token, r.host.Now()+10*time.Second); err != nil {
		r.t.Errorf("extend: %v", err)
	}
	pass(time.Second)
}

func (r *rig) runs(want bool) workload.Instance {
	r.t.Helper()
	all := r.host.Running()
	if (len(all) == 1) != want || len(all) > 1 {
		r.t.Fatalf("%d run, want one: %v", len(all), want)
	}
	if !want {
		return workload.Instance{}
	}
	return all[0]
}

func stopped(a *state.Assignment) { a.Placement.Stopped = true }

func TestSingletonRunsOnlyWithALease(t *testing.T) {
	leased(t, func(t *testing.T, r *rig) {
		r.give(0, 5)
		pass(time.Minute)
		r.runs(false)
		if rep := r.m.Reports(); len(rep) != 1 || rep[0].State != topology.CopyStopped || rep[0].Why != reasonNoLease {
			t.Errorf("without a lease: %+v", rep)
		}
		r.give(7, 7)
		pass(time.Minute)
		r.runs(false) // the lease has no deadline yet
		if held := r.m.Leases(); len(held) != 1 || held[0].Token != 7 || len(r.m.ReleaseUnusedLeases()) > 0 {
			t.Errorf("to be renewed: %+v, ended %+v", held, r.m.ReleaseUnusedLeases())
		}
		r.renew(6) // the token of another lease
		r.runs(false)
		r.renew(7)
		inst := r.runs(true)
		if l := inst.Spec.Lease; l == nil || l.Token != 7 || l.Fence != 3*time.Second || l.Signal != syscall.SIGTERM {
			t.Errorf("it runs under %+v", l)
		}
		for range 10 {
			pass(3 * time.Second)
			r.renew(7)
		}
		if now := r.runs(true); now.Pid != inst.Pid || r.m.Reports()[0].Token != 7 {
			t.Errorf("a renewed lease did not keep it: %+v, %+v", now, r.m.Reports())
		}
	})
}

func TestManagerReportsTheRemainingLeaseTime(t *testing.T) {
	leased(t, func(t *testing.T, r *rig) {
		r.give(7, 7)
		if left := r.m.LeaseTimeRemaining(); len(left) > 0 {
			t.Errorf("before the first renewal: %v", left)
		}
		r.renew(7)
		if left := r.m.LeaseTimeRemaining()["db"]; left != 9*time.Second {
			t.Errorf("a second after a renewal: %s", left)
		}
	})
}

// The keeper ends a singleton whose lease expires, whatever the agent does. That does not count
// as a failure of the copy.
func TestUnrenewedSingletonIsFenced(t *testing.T) {
	leased(t, func(t *testing.T, r *rig) {
		r.give(7, 7)
		r.renew(7)
		first := r.runs(true)
		pass(7 * time.Second)
		r.runs(false)
		if e := r.events[len(r.events)-1]; e.Type != "fenced" || e.Data.(events.AppFenced).Token != 7 {
			t.Errorf("told %+v", e)
		}
		for range 20 { // no restart limit and no back-off apply
			pass(20 * time.Second)
			r.runs(false)
			r.renew(7)
			if now := r.runs(true); now.Pid == first.Pid || now.Spec.Lease.Token != 7 {
				t.Fatalf("renewed: %+v", now)
			}
			pass(9 * time.Second)
			r.runs(false)
		}
		if rep := r.m.Reports()[0]; rep.Failed || rep.State != topology.CopyPending {
			t.Errorf("after it: %+v", rep)
		}
	})
}

// busy is a driver on a busy host: its keepers take long to start.
type busy struct {
	workload.Driver
	takes  time.Duration
	during func()
}

func (b *busy) Start(ctx context.Context, spec workload.Spec, n int) (workload.Handle, error) {
	if spec.Lease != nil {
		time.Sleep(b.takes / 2)
		b.during()
		time.Sleep(b.takes / 2)
		lease := spec.CurrentLease()
		spec.Lease = &lease
		h, err := b.Driver.Start(ctx, spec, n)
		b.during()
		return h, err
	}
	return b.Driver.Start(ctx, spec, n)
}

// A start that outlasts the lease's initial deadline uses the renewed lease. No renewal during
// the start is lost.
func TestLeaseIsRenewedDuringTheStart(t *testing.T) {
	leased(t, func(t *testing.T, r *rig) {
		r.kill()
		slow := &busy{Driver: workloadtest.NewMemory(r.host), takes: 12 * time.Second}
		slow.during = func() {
			if err := r.m.ExtendLease(t.Context(), "db", 7, r.host.Now()+10*time.Second); err != nil {
				t.Errorf("extend: %v", err)
			}
		}
		r.cfg.Driver = slow
		r.boot()
		r.give(7, 7)
		r.renew(7)
		pass(13 * time.Second)
		inst := r.runs(true)
		if left := inst.Spec.Lease.Deadline - r.host.Now(); left < 7*time.Second {
			t.Errorf("started with %s of its lease left, it was renewed for 10s a moment ago", left)
		}
		if len(r.m.ReleaseUnusedLeases()) > 0 || r.m.Reports()[0].Restarts != 0 {
			t.Errorf("%+v, ended %+v", r.m.Reports(), r.m.ReleaseUnusedLeases())
		}
	})
}

// A returned lease is never used again, across restarts of the agent and whatever the
// assignments say.
func TestReturnedLeaseIsNeverUsedAgain(t *testing.T) {
	leased(t, func(t *testing.T, r *rig) {
		r.give(7, 7)
		r.renew(7)
		r.runs(true)
		if len(r.m.ReleaseUnusedLeases()) > 0 {
			t.Fatal("ended while it runs")
		}
		r.give(7, 8, stopped)
		pass(time.Second)
		r.runs(false)
		ended := r.m.ReleaseUnusedLeases()
		if len(ended) != 1 || ended[0] != (state.LeaseRef{App: "db", Token: 7}) || len(r.m.Leases()) > 0 {
			t.Fatalf("ended %+v, still renews %+v", ended, r.m.Leases())
		}
		for range 2 {
			r.give(7, 9) // a user starts it again, before the lease is seen to be over
			r.renew(7)
			pass(time.Minute)
			r.runs(false)
			if len(r.m.ReleaseUnusedLeases()) != 1 {
				t.Error("it took back what it had given")
			}
			r.kill()
			r.boot()
		}
		r.give(12, 12)
		r.renew(12)
		if now := r.runs(true); now.Spec.Lease.Token != 12 {
			t.Errorf("under the next lease: %+v", now)
		}
	})
}

// A stop may take the whole grace, longer than a lease: it is renewed meanwhile.
func TestLeaseIsRenewedDuringAGracefulStop(t *testing.T) {
	leased(t, func(t *testing.T, r *rig) {
		long := func(a *state.Assignment) {
			a.Spec.Run.Command = []string{"stubborn"}
			a.Spec.Stop.Grace = 30_000_000_000
		}
		r.give(7, 7, long)
		r.renew(7)
		r.runs(true)
		r.give(7, 8, long, stopped)
		for range 9 {
			if held := r.m.Leases(); len(held) != 1 {
				t.Fatal("the lease of a copy that has yet to end is not renewed")
			}
			r.renew(7)
			pass(2 * time.Second)
			r.runs(true)
		}
		pass(5 * time.Second)
		r.runs(false)
		if len(r.m.ReleaseUnusedLeases()) != 1 {
			t.Error("not given back after the stop")
		}
	})
}

// After a pause, the copy is killed before the lease is renewed.
func TestCopyIsKilledBeforeLeaseRenewalAfterAPause(t *testing.T) {
	leased(t, func(t *testing.T, r *rig) {
		r.give(7, 7)
		r.renew(7)
		r.runs(true)
		r.m.Fence(t.Context())
		r.runs(false)
		pass(5 * time.Second) // the old deadline is not over, and does not count
		r.runs(false)
		if e := r.events[len(r.events)-1]; e.Type != "fenced" {
			t.Errorf("told %+v", e)
		}
		r.renew(7)
		r.runs(true)
	})
}

// A restarted agent adopts the copy with the lease that its keeper holds.
func TestSingletonIsAdoptedWithItsLease(t *testing.T) {
	leased(t, func(t *testing.T, r *rig) {
		r.give(7, 7)
		r.renew(7)
		first := r.runs(true)
		r.kill()
		r.boot()
		if len(r.m.ReleaseUnusedLeases()) > 0 {
			t.Error("ended before it is known what runs")
		}
		r.give(7, 7)
		if held := r.m.Leases(); len(held) != 1 || len(r.m.ReleaseUnusedLeases()) > 0 {
			t.Errorf("to be renewed %+v, ended %+v", held, r.m.ReleaseUnusedLeases())
		}
		pass(4 * time.Second)
		r.renew(7)
		pass(5 * time.Second)
		if now := r.runs(true); now.Pid != first.Pid {
			t.Error("it was restarted")
		}
		pass(10 * time.Second)
		r.runs(false)
	})
}

// The clock of another boot is not that of the lease.
func TestLeaseFromAPreviousBootIsInvalid(t *testing.T) {
	leased(t, func(t *testing.T, r *rig) {
		r.give(7, 7)
		r.renew(7)
		r.runs(true)
		r.kill()
		r.host = workloadtest.NewHost("h1") // the copy is gone with its host
		r.cfg.Driver = workloadtest.NewMemory(r.host)
		r.cfg.BootClock = func() (string, time.Duration) { return "next", r.host.Now() }
		r.boot()
		r.give(7, 7)
		if err := r.m.ExtendLease(t.Context(), "db", 7, r.host.Now()+time.Hour); err != nil {
			t.Error(err)
		}
		pass(time.Minute)
		r.runs(false)
		if len(r.m.Leases()) > 0 || len(r.m.ReleaseUnusedLeases()) != 1 {
			t.Errorf("renews %+v, ended %+v; want it given back", r.m.Leases(), r.m.ReleaseUnusedLeases())
		}
	})
}

// waiting is a driver that finds each keeper between two starts of its copy.
type waiting struct{ *workloadtest.Memory }

type waitingKeeper struct {
	workload.Handle
	workload.Leased
}

func (k waitingKeeper) Instance() workload.Instance {
	inst := k.Handle.Instance()
	inst.Pid, inst.StartTime = 0, 0
	return inst
}

func (d waiting) Adopt(ctx context.Context) ([]workload.Handle, error) {
	all, err := d.Memory.Adopt(ctx)
	for i, h := range all {
		if l, ok := h.(workload.Leased); ok {
			all[i] = waitingKeeper{h, l}
		}
	}
	return all, err
}

// A singleton that waits for its next start while the agent restarts is adopted only by its own
// runner, although it has no process that identifies it.
func TestSingletonAwaitingRestartIsNotAdoptedAsAnotherAppsCopy(t *testing.T) {
	leased(t, func(t *testing.T, r *rig) {
		r.give(7, 7)
		r.renew(7)
		r.runs(true)
		r.kill()
		r.cfg.Driver = waiting{workloadtest.NewMemory(r.host)}
		r.boot()
		db := assign("db", 0, 7, func(a *state.Assignment) { a.Spec.Singleton = true })
		r.m.Resume(state.HostAssignments{
			MeshID: "m", Host: "h1", Index: 100, Assignments: []state.Assignment{assign("a", 0, 5), db, assign("web", 0, 6)},
			Leases: []state.HeldLease{{App: "db", Token: 7, Boot: "boot", Hold: 10 * time.Second, Fence: 3 * time.Second}},
		})
		pass(time.Second)
		if pids := r.pids(); len(pids) != 1 || pids[copyOf("db", 0)] == 0 || len(r.m.Reports()) != 1 {
			t.Fatalf("before anybody has confirmed the slice %v run, reported %+v", pids, r.m.Reports())
		}
		r.m.ConfirmAssignments()
		r.renew(7)
		if pids := r.pids(); len(pids) != 3 || r.startsOf(copyOf("db", 0)) != 1 {
			t.Errorf("%v run", pids)
		}
	})
}

// Leases that were returned in one mesh do not affect the next mesh, whose tokens start over.
func TestReleasedLeasesDoNotCarryOverToANewMesh(t *testing.T) {
	leased(t, func(t *testing.T, r *rig) {
		r.give(400_000, 400_000)
		r.renew(400_000)
		r.give(400_000, 400_001, stopped)
		pass(time.Second)
		if len(r.m.ReleaseUnusedLeases()) != 1 {
			t.Fatal("not given back")
		}
		r.kill()
		if err := RemoveSavedState(r.cfg.Dir); err != nil {
			t.Fatal(err)
		}
		r.boot()
		r.give(40, 40)
		r.renew(40)
		r.runs(true)
	})
}
