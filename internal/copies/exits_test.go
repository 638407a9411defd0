package copies

import (
	"encoding/json"
	"math/rand/v2"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/packages"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/workload/workloadtest"
)

// The exit of a one-shot while no agent ran is recorded once. A successful one-shot is not run
// again.
func TestJobExitsWithoutAnAgentAreRecovered(t *testing.T) {
	job := copyOf("job", 0)
	for name, c := range map[string]struct {
		end    func(h *workloadtest.Host)
		starts int
		done   uint64
		told   string
	}{
		"success": {func(h *workloadtest.Host) { h.Exit(job, 0) }, 1, 7, `"code":0`},
		"failure": {func(h *workloadtest.Host) { h.Exit(job, 3) }, 2, 0, `"code":3`},
		"signal":  {func(h *workloadtest.Host) { h.Kill(job, syscall.SIGSEGV) }, 2, 0, `"signal":"SIGSEGV"`},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, r *rig) {
				r.set(assign("job", 0, 7, once))
				r.kill()
				c.end(r.host)
				for range 3 {
					r.boot()
					r.m.Resume(state.HostAssignments{MeshID: "m", Host: "h1", Index: 100, Assignments: []state.Assignment{assign("job", 0, 7, once)}})
					synctest.Wait()
					if n := r.startsOf(job); n > c.starts {
						t.Fatalf("%d starts", n)
					}
					r.m.ConfirmAssignments()
					synctest.Wait()
					if rep := r.report(job); rep.Done != c.done || r.startsOf(job) != c.starts {
						t.Fatalf("%+v, %d starts, want %d", rep, r.startsOf(job), c.starts)
					}
					if left := r.host.Ends(); len(left) > 0 {
						t.Errorf("still kept: %v", left)
					}
					r.kill()
				}
				exits := 0
				for _, e := range r.eventsOf(job) {
					if e.Type == "exited" {
						exits++
						if got, _ := json.Marshal(e.Data); !strings.Contains(string(got), c.told) {
							t.Errorf("told %s, want %s", got, c.told)
						}
					}
				}
				if exits != 1 {
					t.Errorf("told %v: want one exit", r.told(job))
				}
				r.boot()
				r.set()
			})
		})
	}
}

// The exit of a one-shot that the mesh has dropped is forgotten once the assignments are
// confirmed. If its package is missing, the exit is reported when the package is back.
func TestExitsOfUnassignedJobsAreDiscarded(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		job, fetched := copyOf("job", 0), copyOf("fetched", 0)
		r.stock("sha256:a", packages.State{Ready: true, Dir: "/a"})
		both := []state.Assignment{assign("job", 0, 7, once), assign("fetched", 0, 7, once, withArtifact("sha256:a"))}
		r.set(both...)
		r.kill()
		r.host.Exit(job, 0)
		r.host.Exit(fetched, 0)
		r.boot()
		r.m.Resume(state.HostAssignments{MeshID: "m", Host: "h1", Index: 100})
		synctest.Wait()
		if left := r.host.Ends(); len(left) != 2 {
			t.Fatalf("kept %v: want both, before anything is certain", left)
		}
		r.stock("sha256:a", packages.State{Why: "on its way"})
		r.set(both[1])
		r.m.ConfirmAssignments() // after set: the earlier assignments want neither copy
		synctest.Wait()
		if left := r.host.Ends(); len(left) != 1 || left[0] != fetched {
			t.Fatalf("kept %v, want %s", left, fetched)
		}
		r.stock("sha256:a", packages.State{Ready: true, Dir: "/a"})
		if rep := r.report(fetched); rep.Done != 7 || r.startsOf(fetched) != 1 || len(r.host.Ends()) != 0 {
			t.Errorf("%+v, %d starts, kept %v", rep, r.startsOf(fetched), r.host.Ends())
		}
	})
}

// However often the agent dies, and whenever the job ends, every try is counted
// once and a success is the last.
func TestJobExitsAreCountedOnce(t *testing.T) {
	for _, seed := range tiertest.Seeds(t, 60) {
		bubble(t, func(t *testing.T, r *rig) {
			rnd := rand.New(rand.NewPCG(seed, 7))
			job := copyOf("job", 0)
			fails := rnd.IntN(4)
			r.set(assign("job", 0, 7, once))
			for range 60 {
				synctest.Wait()
				switch rnd.IntN(3) {
				case 0:
					if n := r.startsOf(job); n <= fails {
						r.host.Exit(job, 1)
					} else {
						r.host.Exit(job, 0)
					}
				case 1:
					r.kill()
					if rnd.IntN(2) == 0 {
						r.host.Exit(job, min(1, max(0, fails+1-r.startsOf(job))))
					}
					r.boot()
					r.set(assign("job", 0, 7, once))
				default:
					pass(time.Duration(rnd.Int64N(int64(10 * time.Second))))
				}
			}
			exits := 0
			for _, what := range r.told(job) {
				if what == "exited" {
					exits++
				}
			}
			if n := r.startsOf(job); n != fails+1 || exits != fails+1 || r.report(job).Done != 7 || len(r.host.Ends()) > 0 {
				t.Errorf("seed %d: %d failures: %d starts, %d exits told, %+v, kept %v", seed, fails, n, exits, r.report(job), r.host.Ends())
			}
			r.set()
		})
	}
}

// A shutdown ends most servers with 0. A host that is a container keeps the boot id of its kernel.
func TestCopyThatIsDoneRunsAgainAfterABootOfAContainer(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		web := copyOf("web", 0)
		assigned := assign("web", 0, 7, func(a *state.Assignment) { a.Spec.Restart.On = intent.RestartOnFailure })
		for i, c := range []struct {
			boot   string
			starts int
		}{{"boot-1/100", 1}, {"boot-1/100", 1}, {"boot-1/900", 2}} {
			r.kill()
			r.cfg.HostBoot = c.boot
			r.boot()
			r.set(assigned)
			if n := r.startsOf(web); n != c.starts {
				t.Fatalf("agent %d: %d starts, want %d", i, n, c.starts)
			}
			if i == 0 {
				r.host.Exit(web, 0)
				synctest.Wait()
			}
		}
	})
}
