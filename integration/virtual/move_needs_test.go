package virtual

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/cmd/ganglion/clitest"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// unevenHosts says which hosts lack the program of each app.
type unevenHosts struct {
	mu      sync.Mutex
	lacking []string
}

func (u *unevenHosts) set(lacking ...string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.lacking = lacking
}

func (u *unevenHosts) inspect(host string, req peerapi.InspectRequest) peerapi.Inspection {
	Sleep(time.Second) // a leader that does not wait for the answer has time to move a copy
	u.mu.Lock()
	defer u.mu.Unlock()
	lacks := make([]state.Lack, len(req.Needs))
	if slices.Contains(u.lacking, host) {
		lacks = slices.Repeat([]state.Lack{state.LacksProgram}, len(lacks))
	}
	return peerapi.Inspection{Lacks: lacks}
}

// movingApps returns the declarations for each way in which a copy moves. The app worker is the one to move.
func movingApps() map[string][]intent.App {
	worker := func(change func(*intent.App)) intent.App {
		a := App("worker", 1)
		change(&a)
		return a
	}
	withData := func(a *intent.App) { a.Volumes = map[string]intent.Volume{"data": {}} }
	partner := App("partner", 1)
	partner.Place.With = []string{"worker"}
	return map[string][]intent.App{
		"start first":          {App("worker", 1)},
		"stop first":           {worker(func(a *intent.App) { a.Update.Order = intent.OrderStopFirst })},
		"singleton":            {worker(func(a *intent.App) { a.Count, a.Singleton = nil, true })},
		"with data":            {worker(withData)},
		"a group":              {App("worker", 1), partner},
		"a group, with data":   {worker(withData), partner},
		"singleton, with data": {worker(func(a *intent.App) { withData(a); a.Count, a.Singleton = nil, true })},
	}
}

// startWorker applies apps, and returns the host of worker and the other two.
func startWorker(m *Mesh, apps []intent.App) (home string, others []string) {
	m.Form()
	m.Apply(apps...)
	m.AwaitReady(time.Minute, "worker", 1)
	Sleep(20 * time.Second)
	home = hostsOf(m, "worker")[0]
	return home, slices.DeleteFunc([]string{"h1", "h2", "h3"}, func(name string) bool { return name == home })
}

// typeCommand runs a command line, and checks its exit code and its output.
func typeCommand(m *Mesh, code int, want string, args ...string) {
	m.t.Helper()
	if got, output := clitest.Run(m.t.Context(), m.Leader().Client, args...); got != code || !strings.Contains(output, want) {
		m.t.Fatalf("%v has exited with %d, want %d and %q:\n%s", args, got, code, want, output)
	}
}

func drainOf(host string, apps []intent.App) []string {
	if len(apps[0].Volumes) > 0 {
		return []string{"drain", host, "--move-data"}
	}
	return []string{"drain", host}
}

func TestCopyMovesOnlyToAHostThatHasItsProgram(t *testing.T) {
	for name, apps := range movingApps() {
		t.Run(name, func(t *testing.T) {
			var hosts unevenHosts
			Run(t, Config{Hosts: 3, Surge: 1, Inspect: hosts.inspect}, func(t *testing.T, m *Mesh) {
				home, others := startWorker(m, apps)
				hosts.set(others...)
				typeCommand(m, 1, `without the program "sleep"; no host can take it`, "move", "worker", others[0])
				if code, _ := clitest.Run(t.Context(), m.Leader().Client, drainOf(home, apps)...); code == 0 || len(m.History().Spans) != len(apps) {
					t.Fatalf("a drain has exited with %d, after the starts %+v", code, m.History().Spans)
				}

				hosts.set(others[0])
				typeCommand(m, 0, "", "undrain", home)
				typeCommand(m, 0, "", drainOf(home, apps)...)
				m.AwaitReady(time.Minute, "worker", 1)
				if ran := hostsThatEverRan(m, "worker"); slices.Contains(ran, others[0]) || !slices.Contains(ran, others[1]) {
					t.Errorf("worker has run on %v", ran)
				}
			})
		})
	}
}

// The hosts have answered the old leader. The new leader must ask them again before it moves a copy.
func TestNewLeaderOfADrainMovesNoCopyToAHostWithoutItsProgram(t *testing.T) {
	var hosts unevenHosts
	Run(t, Config{Hosts: 3, Surge: 1, Inspect: hosts.inspect}, func(t *testing.T, m *Mesh) {
		home, others := startWorker(m, movingApps()["stop first"])
		if m.Leader().Name != home {
			t.Fatalf("worker runs on %s, which does not lead", home)
		}

		hosts.set(others...)
		m.drain(home, false)
		Sleep(time.Minute)
		if ran := hostsThatEverRan(m, "worker"); m.Leader().Name == home || len(ran) != 1 {
			t.Fatalf("%s leads, and worker has run on %v", m.Leader().Name, ran)
		}

		hosts.set(others[0])
		m.moved(time.Minute, "worker", home)
		awaitWorkerOn(m, others[1])
	})
}

func TestRebootMovesACopyOnlyToAHostThatHasItsProgram(t *testing.T) {
	var hosts unevenHosts
	cfg := Config{Hosts: 3, Surge: 1, Inspect: hosts.inspect, Maintain: func(string, state.MaintenanceOrder) error { return nil }}
	Run(t, cfg, func(t *testing.T, m *Mesh) {
		home, others := startWorker(m, movingApps()["stop first"])
		hosts.set(others...)
		var plan topology.MaintenancePlan
		m.Post("/v1/maintenance", api.MaintenanceRequest{Step: topology.StepReboot, Hosts: []string{home}, DryRun: true}, &plan)
		if len(plan.Hosts[0].Stops) != 1 {
			t.Errorf("the plan does not say that worker stops: %+v", plan)
		}

		hosts.set(others[0])
		m.Post("/v1/maintenance", api.MaintenanceRequest{Step: topology.StepReboot, Hosts: []string{home}}, nil)
		m.moved(time.Minute, "worker", home)
		if ran := hostsThatEverRan(m, "worker"); slices.Contains(ran, others[0]) {
			t.Errorf("worker has run on %v", ran)
		}
	})
}

func TestCordonByARuleMovesACopyOnlyToAHostThatHasItsProgram(t *testing.T) {
	var hosts unevenHosts
	Run(t, Config{Hosts: 3, Surge: 1, Inspect: hosts.inspect}, func(t *testing.T, m *Mesh) {
		home, others := startWorker(m, movingApps()["stop first"])
		hosts.set(others[0])
		rule := intent.Reflex{Name: "unfit", When: fmt.Sprintf("host.name == %q", home), Act: []intent.Action{{Op: "cordon"}}}
		m.Post("/v1/apply", api.ApplyRequest{Intents: intent.Intents{Reflexes: []intent.Reflex{rule}}}, nil)
		m.moved(time.Minute, "worker", home)
		if ran := hostsThatEverRan(m, "worker"); slices.Contains(ran, others[0]) {
			t.Errorf("worker has run on %v", ran)
		}
	})
}

// failStarts makes the next starts of worker on some hosts fail for good.
func failStarts(m *Mesh, hosts ...string) {
	for _, host := range hosts {
		for n := range 3 {
			id := workload.CopyID{App: "worker", N: n}
			m.Host(host).Kernel().FailStarts(id, slices.Repeat([]error{&workload.StartError{ID: id, Err: errors.New("libshop.so is missing")}}, 100)...)
		}
	}
}

func awaitWorkerOn(m *Mesh, host string) {
	m.t.Helper()
	m.AwaitReady(2*time.Minute, "worker", 1)
	before := len(m.History().Spans)
	Sleep(5 * time.Minute)
	if at := hostsOf(m, "worker"); !slices.Equal(at, []string{host}) || len(m.History().Spans) != before {
		m.t.Errorf("worker is on %v, want %s, after the starts %+v", at, host, m.History().Spans)
	}
}

func TestCopyReturnsToItsOldHostIfItFailsToStartAfterAMove(t *testing.T) {
	for name, apps := range movingApps() {
		t.Run(name, func(t *testing.T) {
			Run(t, Config{Hosts: 3, Surge: 1}, func(_ *testing.T, m *Mesh) {
				home, others := startWorker(m, apps)
				failStarts(m, others[0])
				typeCommand(m, 1, "libshop.so is missing; it runs on "+home, "move", "worker", others[0])
				awaitWorkerOn(m, home)
				typeCommand(m, 0, "runs on "+others[1], "move", "worker", others[1])
			})
		})
	}
}

func TestCopyReturnsIfItsStartFailsAfterADrain(t *testing.T) {
	for name, apps := range movingApps() {
		t.Run(name, func(t *testing.T) {
			Run(t, Config{Hosts: 3, Surge: 1}, func(_ *testing.T, m *Mesh) {
				home, others := startWorker(m, apps)
				failStarts(m, others...)
				typeCommand(m, 1, "libshop.so is missing", drainOf(home, apps)...)
				awaitWorkerOn(m, home)
			})
		})
	}
}

// Its data would otherwise move long after anybody has asked for that.
func TestLateFailureDoesNotUndoAMove(t *testing.T) {
	Run(t, Config{Hosts: 3}, func(t *testing.T, m *Mesh) {
		_, others := startWorker(m, movingApps()["with data"])
		typeCommand(m, 0, "runs on", "move", "worker", others[0])
		Sleep(10 * time.Minute)

		m.Host(others[0]).Crash()
		m.Host(others[0]).Start()
		failStarts(m, others[0])
		for _, inst := range m.Host(others[0]).Kernel().Running() {
			t.Fatalf("%s has started before the fault", inst.Spec.ID)
		}
		Sleep(5 * time.Minute)
		if st, err := m.Status(t.Context(), "worker"); err != nil || st.Data[0].Host != others[0] || st.Ready != 0 {
			t.Errorf("%+v, %v", st, err)
		}
	})
}

func TestMirrorHostThatCannotRunTheAppIsAWarning(t *testing.T) {
	var hosts unevenHosts
	Run(t, Config{Hosts: 3, Inspect: hosts.inspect}, func(t *testing.T, m *Mesh) {
		app := App("worker", 1)
		app.Volumes = map[string]intent.Volume{"data": {Mirror: &intent.Mirror{}}}
		home, others := startWorker(m, []intent.App{app})
		status := func(want int) func(context.Context) error {
			return func(ctx context.Context) error {
				code, output := clitest.Run(ctx, m.Leader().Client, "status", "--check=warning")
				if code != want || want != 0 && !strings.Contains(output, `lacks the program "sleep"`) {
					return fmt.Errorf("exit %d: %s", code, output)
				}
				return nil
			}
		}

		hosts.set(others...)
		m.Await(time.Minute, "the warning", status(1))
		typeCommand(m, 2, `holds the mirror of worker/0, and cannot run it: it lacks the program "sleep"`, "plan", "--lose", home)
		hosts.set()
		m.Await(time.Minute, "its end", status(0))
	})
}

func TestStatusOfAHaltedRolloutShowsTheLatestFailure(t *testing.T) {
	Run(t, Config{Hosts: 1}, func(t *testing.T, m *Mesh) {
		m.Form()
		id := workload.CopyID{App: "worker"}
		for _, cause := range []string{"first cause", "second cause"} {
			m.Hosts[0].Kernel().FailStarts(id, slices.Repeat([]error{errors.New(cause)}, 12)...)
		}
		m.Apply(App("worker", 1))

		for _, step := range []struct{ want, gone string }{{"first cause", "second"}, {"second cause", "first"}, {"is ready now", "cause"}} {
			m.Await(20*time.Minute, step.want, func(ctx context.Context) error {
				Sleep(time.Second)
				_, output := clitest.Run(ctx, m.Hosts[0].Client, "status")
				if !strings.Contains(output, "held") || !strings.Contains(output, step.want) || strings.Contains(output, step.gone) {
					return errors.New(output)
				}
				return nil
			})
		}
	})
}

func TestFailedMoveOfACopyIsNotRetriedLater(t *testing.T) {
	Run(t, Config{Hosts: 3, Surge: 1}, func(t *testing.T, m *Mesh) {
		m.Form()
		m.Apply(App("worker", 2))
		m.AwaitReady(time.Minute, "worker", 2)
		Sleep(20 * time.Second)
		st, err := m.Status(t.Context(), "worker")
		if err != nil {
			t.Fatal(err)
		}
		used := []string{st.Copies[0].Host, st.Copies[1].Host}
		broken := slices.DeleteFunc([]string{"h1", "h2", "h3"}, func(name string) bool { return slices.Contains(used, name) })[0]
		failStarts(m, broken)
		typeCommand(m, 1, "libshop.so is missing", "move", "worker/0", broken)

		typeCommand(m, 0, "", "move", "--detach", "worker/1", used[0]) // the mesh forgets the failure
		Sleep(5 * time.Minute)
		if st, err = m.Status(t.Context(), "worker"); err != nil || st.FailedMove != nil {
			t.Errorf("the mesh has tried the move again: %+v, %v", st.FailedMove, err)
		}
	})
}

// The old host is lost between the stop of the copy and the last pass of its data.
func TestCopyMovedWithEmptyVolumesStaysWhenItsOldHostReturns(t *testing.T) {
	Run(t, Config{Hosts: 3}, func(t *testing.T, m *Mesh) {
		home, others := startWorker(m, movingApps()["with data"])
		m.AwaitVoters(time.Minute, 3)
		failStarts(m, others[0])
		move := api.MoveRequest{Host: others[0]}
		if err := m.Leader().Post(t.Context(), "/v1/apps/worker/move", nil, move, nil); err != nil {
			t.Fatal(err)
		}
		for len(m.History().Running("worker")) > 0 {
			Sleep(100 * time.Microsecond)
		}
		m.Host(home).Crash()
		Sleep(30 * time.Second)

		move.Empty = true
		if err := m.Leader().Post(t.Context(), "/v1/apps/worker/move", nil, move, nil); err != nil {
			t.Fatal(err)
		}
		Sleep(5 * time.Second)
		m.Host(home).Start()
		Sleep(5 * time.Minute)
		if st, err := m.Status(t.Context(), "worker"); err != nil || st.Data[0].Host != others[0] {
			t.Errorf("%+v, %v", st.Data, err)
		}
	})
}
