package virtual

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// leaky is an app whose copies are restarted after some uptime, and are slow to stop. Each
// copy has its own rule, so that only the disruption budget orders the hosts.
func leaky(name string, count int, after time.Duration) intent.App {
	a := Stubborn(name, count, 3*time.Second)
	a.Update.HealthyFor = intent.Duration(time.Second)
	for i := range count {
		a.Reflexes = append(a.Reflexes, intent.Reflex{
			Name: fmt.Sprintf("leak-%d", i), Scope: fmt.Sprintf("copy:%s/%d", name, i), When: fmt.Sprintf("app.uptime_seconds > %.1f", after.Seconds()),
			Act: []intent.Action{{Op: "restart"}}, Limit: "100/10m", Cooldown: intent.Duration(time.Second),
		})
	}
	return a
}

// fewest watches an app for d. It returns the lowest number of ready copies, and on how many
// hosts that number fell at some time.
func fewest(t *testing.T, m *Mesh, app string, d time.Duration) (least, fell int) {
	t.Helper()
	least, before, falls := 1<<30, map[string]int{}, map[string]bool{}
	for until := time.Now().Add(d); time.Now().Before(until); Sleep(500 * time.Millisecond) {
		now := 0
		for _, h := range m.Up() {
			var list []topology.AppStatus
			if err := h.Get(t.Context(), "/v1/local/status", nil, &list); err != nil {
				t.Fatal(err)
			}
			for _, a := range list {
				if a.App == app {
					falls[h.Name] = falls[h.Name] || a.Ready < before[h.Name]
					before[h.Name] = a.Ready
					now += a.Ready
				}
			}
		}
		least = min(least, now)
	}
	for _, f := range falls {
		if f {
			fell++
		}
	}
	return least, fell
}

// TestRuleRestartsRespectTheDisruptionBudget: all rules fire at once, but hosts restart ready copies one after
// another, within the disruption budget (S5). This holds with and without a leader.
func TestRuleRestartsRespectTheDisruptionBudget(t *testing.T) {
	tiertest.Slow(t, "takes seconds of CPU time for one history")
	for _, c := range []struct{ parallel, lost int }{{1, 0}, {2, 0}, {1, 2}, {2, 2}} {
		t.Run(fmt.Sprintf("parallel=%d,lost=%d", c.parallel, c.lost), func(t *testing.T) {
			Run(t, Config{Hosts: 5, Seed: uint64(c.parallel)}, func(t *testing.T, m *Mesh) {
				m.Form()
				voters := m.AwaitVoters(60*time.Second, 3)
				web := leaky("web", 5, 45*time.Second)
				web.Update.Parallel = c.parallel
				m.Apply(web)
				m.AwaitReady(30*time.Second, "web", 5)
				for _, name := range voters[:c.lost] { // and with them the quorum; their copies run on
					m.Host(name).Kill()
				}
				Sleep(40 * time.Second)
				hosts := 5 - c.lost
				if least, fell := fewest(t, m, "web", 7*time.Minute); least < hosts-c.parallel || fell < hosts {
					t.Errorf("%d of %d copies were ready at the least; restarts on %d hosts", least, hosts, fell)
				}
			})
		})
	}
}

// TestRestartsOnOneHostRespectTheDisruptionBudget: the disruption budget (S5) also holds for copies on one host
// whose rules all restart or stop them at the same moment.
func TestRestartsOnOneHostRespectTheDisruptionBudget(t *testing.T) {
	for _, c := range []struct {
		op              string
		hosts, parallel int
	}{{"restart", 1, 1}, {"restart", 1, 3}, {"restart", 2, 2}, {"stop", 1, 1}} {
		t.Run(fmt.Sprintf("%s,hosts=%d,parallel=%d", c.op, c.hosts, c.parallel), func(t *testing.T) {
			Run(t, Config{Hosts: c.hosts, Seed: 1}, func(t *testing.T, m *Mesh) {
				m.Form()
				web := leaky("web", 8, 45*time.Second)
				web.Update.Parallel = c.parallel
				for i := range web.Reflexes {
					web.Reflexes[i].Act[0].Op = c.op
				}
				m.Apply(web)
				m.AwaitReady(30*time.Second, "web", 8)
				if least, fell := fewest(t, m, "web", 3*time.Minute); least < 8-c.parallel || fell < c.hosts {
					t.Errorf("%d of 8 copies were ready at the least; some were taken on %d hosts", least, fell)
				}
			})
		})
	}
}

// TestRulesTakeNoCopyDownWhileARolloutHasOneDown: while a rollout has a copy down, no reflex on any host takes
// down another.
func TestRulesTakeNoCopyDownWhileARolloutHasOneDown(t *testing.T) {
	Run(t, Config{Hosts: 5, Seed: 7, Surge: 1}, func(t *testing.T, m *Mesh) {
		m.Form()
		m.AwaitVoters(60*time.Second, 3)
		web := leaky("web", 5, 20*time.Second)
		m.Apply(web)
		m.AwaitReady(30*time.Second, "web", 5)
		m.Await(2*time.Minute, "a restart", func(context.Context) error {
			if _, fell := fewest(t, m, "web", time.Second); fell == 0 {
				return fmt.Errorf("none yet")
			}
			return nil
		})
		web.Run.Env, web.Update.HealthyFor = map[string]string{"V": "2"}, intent.Duration(5*time.Second)
		m.Apply(web)
		least, fell := fewest(t, m, "web", 2*time.Minute)
		if least < 4 || fell < 5 {
			t.Errorf("%d of 5 copies were ready at the least; %d were taken", least, fell)
		}
		m.AwaitReady(time.Minute, "web", 5)
	})
}

// restartsAll is an app whose reflex restarts all of its copies on a host, once.
func restartsAll(count int, when string) intent.App {
	a := Stubborn("web", count, 3*time.Second)
	a.Reflexes = []intent.Reflex{{
		Name: "all", Scope: "app:web", When: when, For: intent.Duration(20 * time.Second),
		Act: []intent.Action{{Op: "restart"}}, Limit: "1/1h", Cooldown: intent.Hour,
	}}
	return a
}

// starts counts how often each copy of an app was started.
func starts(m *Mesh) map[int]int {
	out := map[int]int{}
	for _, s := range m.History().Spans {
		out[s.Copy.N]++
	}
	return out
}

// TestRuleThatRestartsAnAppSparesItsLastReadyCopy: copies that are not ready restart first, and no
// ready copy is taken down while another is missing. No reflex restarts a copy during its
// first deploy.
func TestRuleThatRestartsAnAppSparesItsLastReadyCopy(t *testing.T) {
	Run(t, Config{Hosts: 1, Seed: 1}, func(t *testing.T, m *Mesh) {
		m.Form()
		web, no := restartsAll(2, "app.ready_ratio < 0.9"), false
		web.Checks = []intent.Check{{Type: intent.CheckExec, Command: []string{"exit", "${copy.n}"}, Live: &no}} // 1 is never ready
		web.Update.Deadline = intent.Minute
		m.Apply(web)
		Sleep(55 * time.Second)
		if got := starts(m); got[0] != 1 || got[1] != 1 {
			t.Errorf("started during the deploy, by copy: %v", got)
		}
		Sleep(90 * time.Second)
		if got := starts(m); got[0] != 1 || got[1] != 2 {
			t.Errorf("started, by copy: %v", got)
		}
	})
}

// TestFreezeInterruptsARunningAction: once the host shows a freeze (S8), an action starts none of
// its remaining restarts.
func TestFreezeInterruptsARunningAction(t *testing.T) {
	Run(t, Config{Hosts: 1, Seed: 1}, func(t *testing.T, m *Mesh) {
		m.Form()
		m.Apply(restartsAll(3, "app.copies > 2"))
		m.AwaitReady(30*time.Second, "web", 3)
		m.Await(time.Minute, "the first restart", func(context.Context) error {
			if got := starts(m); got[0] != 2 {
				return fmt.Errorf("started, by copy: %v", got)
			}
			return nil
		})
		if err := m.Hosts[0].Post(t.Context(), "/v1/freeze", nil, api.FreezeRequest{}, nil); err != nil {
			t.Fatal(err)
		}
		Sleep(time.Minute)
		if got := starts(m); got[0] != 2 || got[2] != 1 {
			t.Errorf("started, by copy: %v", got)
		}
	})
}
