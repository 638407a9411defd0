package copies

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

func TestTimeoutOfAJobSurvivesItsAgent(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		job := copyOf("job", 0)
		a := assign("job", 0, 7, once, func(a *state.Assignment) { a.Spec.Run.Timeout = intent.Hour })
		r.set(a)
		for _, want := range []topology.CopyState{topology.CopyRunning, topology.CopyRunning, topology.CopyFailed, topology.CopyFailed} {
			r.kill()
			r.boot()
			r.set(a)
			pass(25 * time.Minute)
			if rep := r.report(job); rep.State != want || r.startsOf(job) != 1 {
				t.Fatalf("after %s and %d starts: %+v", time.Since(r.begun), r.startsOf(job), rep)
			}
		}
	})
}

// releasing is a driver that counts its calls of Release.
type releasing struct {
	workload.Driver
	calls atomic.Int32
}

func (d *releasing) Release(context.Context, workload.CopyID) error {
	d.calls.Add(1)
	return nil
}

func TestJobResourcesAreReleasedOnlyAfterTheLastRetryOfARun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		d := &releasing{Driver: r.cfg.Driver}
		r.cfg.Driver = d
		r.boot()
		defer r.kill()
		job := copyOf("job", 0)
		for run := range int32(2) {
			r.set(assign("job", 0, uint64(7+run), once))
			for _, code := range []int{1, 1, 0} {
				if n := d.calls.Load(); n != run {
					t.Fatalf("%d releases during run %d", n, run)
				}
				r.host.Exit(job, code)
				pass(time.Minute)
			}
		}
		r.m.NotifyFreezeChanged()
		if synctest.Wait(); d.calls.Load() != 2 {
			t.Errorf("%d releases after two runs", d.calls.Load())
		}
	})
}

// The driver holds descriptors for each copy that it has started, also for one without an image.
func TestResourcesOfACopyAreReleasedWhenItLeavesTheHost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		d := &releasing{Driver: r.cfg.Driver}
		r.cfg.Driver = d
		r.boot()
		defer r.kill()

		r.set(assign("web", 0, 7))
		pass(time.Minute)
		if n := d.calls.Load(); n != 0 {
			t.Fatalf("%d releases while the copy runs", n)
		}

		r.set()
		pass(time.Minute)
		if n := d.calls.Load(); n != 1 {
			t.Errorf("%d releases after the copy has left, want 1", n)
		}
	})
}
