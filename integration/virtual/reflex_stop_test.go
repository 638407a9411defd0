package virtual

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// stoppedAt78 is an app whose rule stops a copy that exits with 78.
func stoppedAt78(count int) intent.App {
	a := App("bot", count)
	a.Reflexes = []intent.Reflex{{Name: "config", When: "exit.code == 78", Act: []intent.Action{{Op: "stop"}}, Limit: "100/10m"}}
	return a
}

func isStoppedByRule(c topology.CopyStatus) bool {
	return c.State == topology.CopyStopped && c.Why == "stopped by reflex bot/config; start it with: ganglion start bot/0"
}

func isReady(c topology.CopyStatus) bool { return c.Ready }

// refuseSettings lets the only copy of bot exit with 78 once it is ready, and waits for its stop.
func (s singleRuns) refuseSettings() {
	s.t.Helper()
	s.copyOf("bot", "runs", isReady)
	Sleep(30 * time.Second)
	s.hostOf("bot").Kernel().Exit(workload.CopyID{App: "bot"}, 78)
	s.copyOf("bot", "is stopped by its rule", isStoppedByRule)
}

func TestCopyThatARuleHasStoppedStaysStopped(t *testing.T) {
	tiertest.Heavy(t, "takes seconds of CPU time")
	Run(t, Config{Hosts: 4, Surge: 1}, func(t *testing.T, m *Mesh) {
		s, app := singleRuns{t, m}, stoppedAt78(1)
		stays := func(when string, left *Host) {
			t.Helper()
			s.copyOf("bot", "is stopped "+when, func(c topology.CopyStatus) bool { return isStoppedByRule(c) && (left == nil || c.Host != left.Name) })
			s.wantRuns("bot", 1, when)
		}
		m.Form()
		m.AwaitVoters(time.Minute, 3)
		m.Apply(app)
		s.refuseSettings()

		Sleep(3 * time.Minute)
		stays("after its deadline", nil)
		if st, err := m.Status(t.Context(), "bot"); err != nil || st.State != topology.AppStopped || st.Why != "bot/0 was stopped by reflex bot/config" {
			t.Errorf("the app is %s: %q, %v", st.State, st.Why, err)
		}

		h := s.hostOf("bot")
		h.Kill()
		h.Start()
		stays("after a restart of the agent", nil)
		h.Crash()
		h.Start()
		stays("after a boot", nil)
		leader := m.Leader()
		leader.Crash()
		Sleep(20 * time.Second)
		leader.Start()
		stays("after a change of leader", nil)
		m.Apply(app)
		stays("after an apply that changes nothing", nil)
		m.drain(h.Name, false)
		stays("after a drain", h)
		m.drain(h.Name, true)

		h = s.hostOf("bot")
		h.Crash()
		Sleep(2 * time.Minute)
		s.wantRuns("bot", 1, "after the loss of its host")
		m.forceRemove(h)
		stays("after the removal of its host", h)

		app.Count = new(2)
		m.Apply(app)
		s.wantRuns("bot", 2, "after a higher count")
		st, err := m.Status(t.Context(), "bot")
		if err != nil || len(st.Copies) != 2 || !isStoppedByRule(st.Copies[0]) || !st.Copies[1].Ready || st.State != topology.AppSteady {
			t.Errorf("after a higher count: %+v, %v", st, err)
		}
	})
}

func TestUserOrNewVersionStartsACopyThatARuleHasStopped(t *testing.T) {
	tiertest.Heavy(t, "takes seconds of CPU time")
	for name, singleton := range map[string]bool{"replicated": false, "singleton": true} {
		t.Run(name, func(t *testing.T) {
			Run(t, Config{Hosts: 3, Surge: 1}, func(t *testing.T, m *Mesh) {
				s, app, runs := singleRuns{t, m}, stoppedAt78(1), 1
				if singleton {
					app.Count, app.Singleton = nil, true
				}
				runsAgain := func(how string) {
					t.Helper()
					s.copyOf("bot", "runs after "+how, isReady)
					runs++
					s.wantRuns("bot", runs, how)
				}
				m.Form()
				m.Apply(app)
				for _, verb := range []string{"start", "start?copy=0", "restart", "restart?copy=0"} {
					s.refuseSettings()
					m.Post("/v1/apps/bot/"+verb, nil, nil)
					runsAgain(verb)
				}
				for _, verb := range []string{"start", "restart"} {
					s.refuseSettings()
					Sleep(3 * time.Minute)
					m.must(verb, s.hostOf("bot").Post(t.Context(), "/v1/local/apps/bot/"+verb, nil, nil, new(api.Version)))
					runsAgain(verb + " --local")
				}

				s.refuseSettings()
				app.Run.Env = map[string]string{"V": "2"}
				m.Apply(app)
				m.awaitRolloutOutcome(2*time.Minute, "bot", topology.OutcomeDone)
				m.AwaitReady(time.Minute, "bot", 1)
			})
		})
	}
}

func TestRuleStopsACopyWithoutALeaderAndAUserStartsItWithoutOne(t *testing.T) {
	Run(t, Config{Hosts: 3}, func(t *testing.T, m *Mesh) {
		s, app := singleRuns{t, m}, stoppedAt78(1)
		m.Form()
		m.AwaitVoters(time.Minute, 3)
		m.Apply(app)
		s.copyOf("bot", "runs", isReady)
		Sleep(30 * time.Second)
		h := s.hostOf("bot")
		withoutLeader := func(do func()) {
			for _, other := range m.but(h) {
				other.Stop()
			}
			Sleep(10 * time.Second)
			do()
			h.Kill()
			h.Start()
			Sleep(10 * time.Second)
			for _, other := range m.but(h) {
				other.Start()
			}
		}

		withoutLeader(func() {
			h.Kernel().Exit(workload.CopyID{App: "bot"}, 78)
			s.wantRuns("bot", 1, "without a leader")
		})
		s.copyOf("bot", "is stopped by its rule", isStoppedByRule)
		s.wantRuns("bot", 1, "with a leader again")

		withoutLeader(func() {
			m.must("start", h.Post(t.Context(), "/v1/local/apps/bot/start", nil, nil, new(api.Version)))
			s.wantRuns("bot", 2, "after start --local")
		})
		m.AwaitReady(time.Minute, "bot", 1)
		s.wantRuns("bot", 2, "after the leader has learnt of start --local")
	})
}

// Each copy is stopped, although the rule holds on all hosts and its action helps on none. Other exits lead to a restart.
func TestRuleStopsEachCopyThatExits(t *testing.T) {
	Run(t, Config{Hosts: 3, Uncounted: true}, func(t *testing.T, m *Mesh) {
		s := singleRuns{t, m}
		m.Form()
		m.Apply(stoppedAt78(3))
		m.awaitRolloutOutcome(time.Minute, "bot", topology.OutcomeDone)
		for _, code := range []int{1, 78} {
			for _, h := range m.Hosts {
				for _, running := range h.Kernel().Running() {
					h.Kernel().Exit(running.Spec.ID, code)
				}
				Sleep(20 * time.Second)
			}
			s.wantRuns("bot", 6, fmt.Sprint("after exit code ", code))
		}
	})
}

// A rule that sheds load keeps to the disruption budget, also once the mesh has stored its first stop.
func TestLoadSheddingRuleKeepsToTheDisruptionBudget(t *testing.T) {
	tiertest.Heavy(t, "takes seconds of CPU time")
	Run(t, Config{Hosts: 2, Uncounted: true}, func(t *testing.T, m *Mesh) {
		m.Form()
		m.Apply(App("batch", 2))
		m.awaitRolloutOutcome(time.Minute, "batch", topology.OutcomeDone)
		shed := intent.Reflex{Name: "shed", When: "peers.alive > 1", Act: []intent.Action{{Op: "stop", Target: "batch"}}}
		m.declareReflexes(shed)
		Sleep(5 * time.Minute)
		m.Await(time.Second, "one copy is stopped and one runs", func(ctx context.Context) error {
			st, err := m.Status(ctx, "batch")
			shed := slices.ContainsFunc(st.Copies, func(c topology.CopyStatus) bool { return strings.HasPrefix(c.Why, "stopped by reflex shed;") })
			if err != nil || !shed || st.Ready != 1 {
				return fmt.Errorf("%+v, %v", st.Copies, err)
			}
			return nil
		})
		singleRuns{t, m}.wantRuns("batch", 2, "while the load lasts")
	})
}

func TestNewVersionThatARuleStopsIsRolledBack(t *testing.T) {
	Run(t, Config{Hosts: 2, Surge: 1, Uncounted: true}, func(t *testing.T, m *Mesh) {
		app := stoppedAt78(0)
		app.Count, app.PerHost = nil, true
		app.Update.HealthyFor = intent.Duration(20 * time.Second)
		m.Form()
		m.Apply(app)
		m.awaitRolloutOutcome(time.Minute, "bot", topology.OutcomeDone)
		app.Run.Env = map[string]string{"V": "2"}
		m.Apply(app)
		Sleep(5 * time.Second)
		for _, h := range m.Hosts {
			for _, running := range h.Kernel().Running() {
				if running.Spec.Env["V"] == "2" {
					h.Kernel().Exit(running.Spec.ID, 78)
				}
			}
		}
		m.awaitRolloutOutcome(time.Minute, "bot", topology.OutcomeRolledBack)
		m.AwaitReady(time.Minute, "bot", 2)
		singleRuns{t, m}.wantRuns("bot", 4, "after the rollback")
		if st, err := m.Status(t.Context(), "bot"); err != nil || !strings.Contains(st.Rollout.Reason, "stopped by reflex bot/config") {
			t.Errorf("the reason of the rollback: %q, %v", st.Rollout.Reason, err)
		}
	})
}

func (m *Mesh) declareReflexes(rules ...intent.Reflex) {
	m.t.Helper()
	m.Post("/v1/apply", api.ApplyRequest{Intents: intent.Intents{Reflexes: rules}}, new(api.ApplyResponse))
}

func TestEachUpdateStrategyStartsCopiesThatARuleHasStopped(t *testing.T) {
	tiertest.Heavy(t, "takes seconds of CPU time")
	for name, change := range map[string]func(*intent.App){
		"rolling":    func(*intent.App) {},
		"canary":     func(a *intent.App) { a.Update.Canary = 1 },
		"blue-green": func(a *intent.App) { a.Update.Strategy = intent.StrategyBlueGreen },
		"per host":   func(a *intent.App) { a.Count, a.PerHost = nil, true },
	} {
		for _, stopped := range []int{1, 2} {
			t.Run(fmt.Sprint(name, "/", stopped), func(t *testing.T) {
				Run(t, Config{Hosts: 2, Uncounted: true}, func(t *testing.T, m *Mesh) {
					app := stoppedAt78(2)
					change(&app)
					m.Form()
					m.Apply(app)
					m.awaitRolloutOutcome(time.Minute, "bot", topology.OutcomeDone)
					for _, h := range m.Hosts[:stopped] {
						h.Kernel().Exit(h.Kernel().Running()[0].Spec.ID, 78)
					}
					Sleep(10 * time.Second)

					app.Run.Env = map[string]string{"V": "2"}
					m.Apply(app)
					m.awaitRolloutOutcome(2*time.Minute, "bot", topology.OutcomeDone)
					m.AwaitReady(time.Minute, "bot", 2)
					for _, span := range m.History().Spans[2:] {
						if span.Version == m.History().Spans[0].Version {
							t.Errorf("the old version ran again: %v", span)
						}
					}
				})
			})
		}
	}
}

// The first version of an app does not become stable by a stop. Its rollout is held until the copy is started and healthy.
func TestFirstVersionThatARuleStopsIsHeld(t *testing.T) {
	for _, verb := range []string{"start", "restart", "apply"} {
		t.Run(verb, func(t *testing.T) {
			Run(t, Config{Hosts: 1}, func(t *testing.T, m *Mesh) {
				s, app := singleRuns{t, m}, stoppedAt78(1)
				app.Update.HealthyFor = intent.Duration(time.Minute)
				m.Form()
				m.Apply(app)
				s.refuseSettings()
				s.wantRuns("bot", 1, "after its exit")
				if st, err := m.Status(t.Context(), "bot"); err != nil || st.State != topology.AppHeld || !strings.Contains(st.Why, "ganglion start bot/0") {
					t.Errorf("the app is %s: %q, %v", st.State, st.Why, err)
				}
				if verb == "apply" {
					m.Apply(app)
				} else {
					m.Post("/v1/apps/bot/"+verb, nil, nil)
				}
				m.awaitRolloutOutcome(2*time.Minute, "bot", topology.OutcomeDone)
			})
		})
	}
}

func TestCopyWithDataThatARuleHasStoppedMovesWithoutRunning(t *testing.T) {
	Run(t, Config{Hosts: 2}, func(t *testing.T, m *Mesh) {
		s, app := singleRuns{t, m}, stoppedAt78(1)
		app.Volumes = map[string]intent.Volume{"data": {}}
		m.Form()
		m.Apply(app)
		s.refuseSettings()
		from := s.hostOf("bot")
		m.Post("/v1/apps/bot/move", api.MoveRequest{Host: m.but(from)[0].Name}, nil)
		s.copyOf("bot", "has moved", func(c topology.CopyStatus) bool { return isStoppedByRule(c) && c.Host != from.Name })
		s.wantRuns("bot", 1, "after a move")
		m.must("start", s.hostOf("bot").Post(t.Context(), "/v1/local/apps/bot/start", nil, nil, new(api.Version)))
		m.AwaitReady(time.Minute, "bot", 1)
		s.wantRuns("bot", 2, "after start --local on the new host")
	})
}

func TestCopyThatARuleHasStoppedIsNotMovedWhileTheMeshCannotStoreTheStop(t *testing.T) {
	Run(t, Config{Hosts: 3, Surge: 1}, func(t *testing.T, m *Mesh) {
		s := singleRuns{t, m}
		m.Hosts[0].level = state.MinLevel
		m.Form()
		m.Apply(stoppedAt78(1))
		s.copyOf("bot", "runs", isReady)
		Sleep(30 * time.Second)
		s.hostOf("bot").Kernel().Exit(workload.CopyID{App: "bot"}, 78)
		Sleep(3 * time.Minute)
		s.wantRuns("bot", 1, "after its deadline")
		s.copyOf("bot", "is stopped on its host", func(c topology.CopyStatus) bool { return strings.HasSuffix(c.Why, "ganglion start --local bot/0") })
	})
}
