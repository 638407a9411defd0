package copies

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/workloadtest"
)

func once(a *state.Assignment) { a.Spec.Once = true }

// A one-shot whose success the mesh has not recorded yet is not run again after a restart of the
// agent or a reboot.
func TestCompletedJobIsNotRerunAfterARestart(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		job := copyOf("job", 0)
		r.set(assign("job", 0, 7, once))
		r.host.Exit(job, 1)
		pass(2 * time.Second)
		r.host.Exit(job, 0)
		synctest.Wait()
		check := func(when string, starts int) {
			t.Helper()
			rep := r.report(job)
			if rep.Done != 7 || rep.State != topology.CopyStopped || r.startsOf(job) != starts {
				t.Fatalf("%s: %+v, %d starts", when, rep, r.startsOf(job))
			}
		}
		check("done", 2)
		r.kill()
		r.boot()
		r.set(assign("job", 0, 7, once))
		check("after a restart of the agent", 2)
		r.kill()
		r.bootID = "boot-2"
		r.boot()
		r.set(assign("job", 0, 7, once))
		pass(time.Minute)
		check("after a reboot", 2)
		r.set(assign("job", 0, 9, once))
		if rep := r.report(job); rep.State != topology.CopyRunning || rep.Done != 7 {
			t.Fatalf("another run: %+v", rep)
		}
		r.set()
		if left, err := os.ReadDir(filepath.Join(r.cfg.Dir, restartStateDir)); err != nil || len(left) > 0 {
			t.Errorf("of a copy that is gone %v is left, %v", left, err)
		}
	})
}

// crashFourTimes kills a copy four times, and waits for each restart. Its next exit has a back-off of 6 s.
func (r *rig) crashFourTimes(id workload.CopyID) {
	for range 4 {
		r.host.Kill(id, syscall.SIGKILL)
		pass(8 * time.Second)
	}
}

// The back-off of a crash loop survives restarts of the agent. A reboot resets it.
func TestBackoffSurvivesTheAgent(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		web := copyOf("web", 0)
		r.set(assign("web", 0, 1))
		r.crashFourTimes(web)
		if n := r.startsOf(web); n != 5 {
			t.Fatalf("%d starts", n)
		}
		r.host.Kill(web, syscall.SIGKILL) // waits 6 s, with the jitter of the rig
		synctest.Wait()
		for i := range 5 {
			r.kill()
			r.boot()
			r.set(assign("web", 0, 1))
			if n := r.startsOf(web); n != 5 {
				t.Fatalf("restart %d of the agent: %d starts", i, n)
			}
			if rep := r.report(web); rep.State != topology.CopyBackoff || !strings.Contains(rep.Why, "SIGKILL") || rep.Restarts != 4 {
				t.Fatalf("%+v", rep)
			}
			pass(time.Second)
		}
		pass(2 * time.Second)
		if n := r.startsOf(web); n != 6 {
			t.Fatalf("%d starts after the wait", n)
		}
		// A copy that has exceeded its restart limit stays failed.
		r.host.Kill(web, syscall.SIGKILL)
		synctest.Wait()
		r.kill()
		r.boot()
		r.set(assign("web", 0, 1))
		pass(30 * time.Second)
		if rep := r.report(web); !rep.Failed || r.startsOf(web) != 6 {
			t.Fatalf("%d starts, %+v", r.startsOf(web), rep)
		}
		r.kill()
		r.bootID = "boot-2"
		r.boot()
		r.set(assign("web", 0, 1))
		if rep := r.report(web); rep.State != topology.CopyRunning || rep.Failed {
			t.Fatalf("after a reboot: %+v", rep)
		}
	})
}

// A copy that ended while no agent was there counts as a failure of it.
func TestExitDuringAgentDowntimeCountsAsFailure(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		web := copyOf("web", 0)
		r.set(assign("web", 0, 1))
		r.kill()
		r.host.Exit(web, 0)
		r.boot()
		r.set(assign("web", 0, 1))
		if rep := r.report(web); rep.State != topology.CopyRunning || rep.Restarts != 1 || r.startsOf(web) != 2 {
			t.Fatalf("%+v, %d starts", rep, r.startsOf(web))
		}
		if got := strings.Join(r.told(web), " "); got != "started ready exited restarted" && got != "started exited restarted" {
			t.Fatalf("told %q", got)
		}
	})
}

func TestDamagedSupervisionStateIsDiscarded(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		path := filepath.Join(r.cfg.Dir, restartStateDir, "web.0.json")
		if err := os.WriteFile(path, []byte(`{"boot": 3`), 0o600); err != nil {
			t.Fatal(err)
		}
		r.set(assign("web", 0, 1))
		if rep := r.report(copyOf("web", 0)); rep.State != topology.CopyRunning {
			t.Fatalf("%+v", rep)
		}
	})
}

// A job with restart.limit = 0 starts once in a run, whether it fails or its host goes down.
func TestJobWithoutRetriesStartsOnce(t *testing.T) {
	never := func(a *state.Assignment) { a.Spec.Once, a.Spec.Restart.Never = true, true }
	bubble(t, func(t *testing.T, r *rig) {
		job := copyOf("job", 0)
		check := func(generation uint64, starts int, why string) {
			t.Helper()
			r.set(assign("job", 0, generation, never))
			pass(time.Hour)
			if rep := r.report(job); rep.State != topology.CopyFailed || !rep.Failed || r.startsOf(job) != starts || !strings.Contains(rep.Why, why) {
				t.Fatalf("%+v after %d starts, want %d and %q", rep, r.startsOf(job), starts, why)
			}
		}
		r.set(assign("job", 0, 7, never))
		r.host.Exit(job, 3)
		check(7, 1, "exit 3")
		r.set(assign("job", 0, 9, never))
		r.kill()
		r.host, r.bootID = workloadtest.NewHost("h1"), "boot-2"
		r.boot()
		check(9, 0, "allows no other try")
	})
}

func TestStateOfACopyThatLeftWhileTheHostWasOffIsRemoved(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		r.set(assign("gone", 0, 7, once), assign("stays", 0, 7, once))
		r.host.Exit(copyOf("gone", 0), 0)
		r.host.Exit(copyOf("stays", 0), 0)
		synctest.Wait()
		r.kill()
		r.bootID = "boot-2"
		r.boot()
		r.set(assign("stays", 0, 7, once))
		if left, err := os.ReadDir(filepath.Join(r.cfg.Dir, restartStateDir)); len(left) != 2 || left[0].Name() != "stays.0.done.json" {
			t.Errorf("%v is left, %v", left, err)
		}
	})
}
