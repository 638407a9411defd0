package virtual

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/admit"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// restless is an app of one copy whose rule evicts it from every host. The condition holds
// everywhere, and no action improves it.
func restless(name string) intent.App {
	a := App(name, 1)
	a.Update.HealthyFor = intent.Duration(time.Second)
	a.Reflexes = []intent.Reflex{{
		Name: "flee", When: "app.running", For: intent.Duration(5 * time.Second), Act: []intent.Action{{Op: "evict"}},
		Limit: "100/10m", Cooldown: intent.Duration(time.Second),
	}}
	return a
}

// atOnce turns staging off, so reflexes are in force on all hosts as soon as they are
// declared.
func atOnce(t *testing.T, m *Mesh) {
	t.Helper()
	if err := m.Set(t.Context(), api.MeshSettings{ReflexStage: "off"}); err != nil {
		t.Fatal(err)
	}
}

// act is one action of a reflex, as its host recorded it.
type act struct {
	host string
	at   time.Time
	events.ReflexFired
}

// acts returns the reflex actions of all hosts in order of time, and counts the suppressed
// actions by reason.
func acts(t *testing.T, m *Mesh) (out []act, refused map[string]int) {
	t.Helper()
	refused = map[string]int{}

	for _, h := range m.Hosts {
		err := h.Stream(t.Context(), "/v1/local/events", url.Values{"since": {"24h"}, "filter": {"reflex.>"}}, func(line []byte) bool {
			var e events.Event
			if err := json.Unmarshal(line, &e); err != nil {
				t.Fatal(err)
			}
			a := act{host: h.Name, at: e.Time}
			switch e.Type {
			case "dev.ganglion.reflex.fired":
				if err := json.Unmarshal(e.Data, &a.ReflexFired); err != nil {
					t.Fatal(err)
				}
				out = append(out, a)
			case "dev.ganglion.reflex.suppressed":
				var s events.ReflexSuppressed
				if err := json.Unmarshal(e.Data, &s); err != nil {
					t.Fatal(err)
				}
				why, _, _ := strings.Cut(s.Reason, ";")
				why, _, _ = strings.Cut(why, " (")
				refused[why]++
			}
			return true
		})
		if err != nil {
			t.Fatal(err)
		}
	}

	slices.SortFunc(out, func(a, b act) int { return a.at.Compare(b.at) })
	return out, refused
}

const unknownResult = "the agent ended before it was known"

// permitted drops the evictions whose agent died while it asked, and which no leader committed.
func permitted(t *testing.T, m *Mesh, list []act) []act {
	t.Helper()
	var decided strings.Builder
	err := m.Hosts[0].Stream(t.Context(), "/v1/events", url.Values{"since": {"24h"}, "filter": {"app.>"}}, func(line []byte) bool {
		decided.Write(line)
		return true
	})
	if err != nil || !strings.Contains(decided.String(), "evicted by reflex ") {
		t.Fatalf("no eviction is on record: %v", err)
	}
	return slices.DeleteFunc(list, func(a act) bool {
		why := fmt.Sprintf("evicted by reflex %s (act %d)", admit.RuleName(a.Rule, a.App), a.Act)
		return a.Result == unknownResult && !strings.Contains(decided.String(), why)
	})
}

// whenEnded corrects the time of actions whose result is unknown because the agent died. The
// restarted agent recorded them later, so they get the time of the death.
func whenEnded(list []act, deaths map[string][]time.Time) []act {
	for i, a := range list {
		if a.Result != unknownResult {
			continue
		}
		for _, at := range deaths[a.host] {
			if !at.After(a.at) {
				list[i].at = at
			}
		}
	}
	slices.SortFunc(list, func(a, b act) int { return a.at.Compare(b.at) })
	return list
}

// withinBudget checks actions against the action budget (S7).
func withinBudget(t *testing.T, list []act, hosts int) {
	t.Helper()
	most := state.MaxActionsPerWindow(hosts)
	for i := most; i < len(list); i++ {
		if list[i].at.Sub(list[i-most].at) < state.BudgetWindow {
			t.Errorf("%d acts within %s, %d are allowed: %+v to %+v", most+1, list[i].at.Sub(list[i-most].at), most, list[i-most], list[i])
		}
	}
}

// TestRuleEvictionMovesACopyOnceAndCountsAgainstTheActionBudget: an eviction is one ordinary move and spends a token. A rule can also drain its
// host.
func TestRuleEvictionMovesACopyOnceAndCountsAgainstTheActionBudget(t *testing.T) {
	tiertest.Heavy(t, "takes seconds of CPU time")
	Run(t, Config{Hosts: 4, Seed: 1, Surge: 1}, func(t *testing.T, m *Mesh) {
		m.Form()
		m.AwaitVoters(60*time.Second, 3)
		atOnce(t, m)
		m.Apply(restless("web"))
		m.AwaitReady(30*time.Second, "web", 1)
		st, err := m.Status(t.Context(), "web")
		if err != nil {
			t.Fatal(err)
		}
		from := st.Copies[0].Host
		m.Await(60*time.Second, "web elsewhere", func(ctx context.Context) error {
			st, err := m.Status(ctx, "web")
			if err == nil && (len(st.Copies) != 1 || st.Copies[0].Host == from || st.Ready != 1) {
				err = fmt.Errorf("%+v", st.Copies)
			}
			return err
		})
		Sleep(2 * time.Minute)
		list, refused := acts(t, m)
		if len(list) != 1 || list[0].Result != "ok" || list[0].host != from {
			t.Errorf("acts: %+v", list)
		}
		if len(refused) == 0 {
			t.Error("nothing was said of what was not done")
		}
		withinBudget(t, list, 4)
		emptied(t, m, from)
	})
}

// TestRefusedEvictionDoesNotCountAsAnAction: an eviction that the leader refuses does not count as an action. It is
// recorded as suppressed with the leader's reason, spends no token, and does not revert a
// staged rule.
func TestRefusedEvictionDoesNotCountAsAnAction(t *testing.T) {
	tiertest.Heavy(t, "takes seconds of CPU time")
	home := map[string]map[string]string{"h1": {"disk": "fast"}}
	Run(t, Config{Hosts: 3, Seed: 3, Surge: 1, Labels: home}, func(t *testing.T, m *Mesh) {
		m.Form()
		m.AwaitVoters(60*time.Second, 3)
		app := restless("web")
		app.Place.Require = []string{"disk == 'fast'"} // and no other host has one
		app.Reflexes[0].Limit = "1/30m"
		m.Apply(app)
		m.AwaitReady(30*time.Second, "web", 1)
		Sleep(5 * time.Minute)
		list, refused := acts(t, m)
		if len(list) > 0 || refused["it could not be done"] < 3 {
			t.Errorf("acts %+v, refused %v", list, refused)
		}
		told, reverted, _ := steps(t, m, "flee")
		if len(told) == 0 || len(reverted) > 0 {
			t.Errorf("staged %+v, taken back %+v", told, reverted)
		}
	})
}

// emptied makes a host drain itself once the budget has a token again, and checks the result.
func emptied(t *testing.T, m *Mesh, host string) {
	t.Helper()
	if err := m.Delete(t.Context(), "web"); err != nil {
		t.Fatal(err)
	}
	m.Apply(App("rest", 6))
	m.AwaitReady(30*time.Second, "rest", 6)
	Sleep(state.BudgetWindow - time.Minute)

	last := intent.Reflex{
		Name: "last", When: "leader.self", For: intent.Duration(5 * time.Second), Act: []intent.Action{{Op: "drain_self"}},
		Limit: "1/1h", Cooldown: intent.Duration(time.Hour),
	}
	leader := m.Leader().Name
	m.Post("/v1/apply", api.ApplyRequest{Intents: intent.Intents{Reflexes: []intent.Reflex{last}}}, nil)

	m.Await(4*time.Minute, leader+" drained", func(ctx context.Context) error {
		var hosts []api.Host
		err := m.Get(ctx, "/v1/hosts", nil, &hosts)
		for _, h := range hosts {
			if err == nil && (h.Drain == topology.DrainDrained) != (h.Name == leader) {
				err = fmt.Errorf("%s is %s", h.Name, h.Drain)
			}
		}
		return err
	})
	m.AwaitReady(30*time.Second, "rest", 6)
}

// TestIneffectiveActionIsNotRepeatedOnOtherHosts: if a rule fires on all hosts at once, one acts. That does not help, so no
// other follows, with or without a leader. Events record the suppression.
func TestIneffectiveActionIsNotRepeatedOnOtherHosts(t *testing.T) {
	tiertest.Heavy(t, "takes seconds of CPU time")
	Run(t, Config{Hosts: 5, Seed: 3}, func(t *testing.T, m *Mesh) {
		m.Form()
		m.AwaitVoters(60*time.Second, 3)
		atOnce(t, m)
		m.Apply(App("web", 5))
		m.AwaitReady(30*time.Second, "web", 5)
		flee := intent.Reflex{
			Name: "flee", When: "peers.alive < 100", Act: []intent.Action{{Op: "drain_self"}}, Limit: "100/10m", Cooldown: intent.Duration(time.Second),
		}
		m.Post("/v1/apply", api.ApplyRequest{Intents: intent.Intents{Reflexes: []intent.Reflex{flee}}}, nil)
		Sleep(2 * time.Minute)
		m.CutLinks(func(from, to string) bool { return (from <= "h3") != (to <= "h3") })
		Sleep(time.Minute)
		m.Leader(m.Hosts[:3]...).Kill()
		Sleep(time.Minute)
		m.Heal()
		for _, h := range m.Hosts {
			if !h.Up() {
				h.Start()
			}
		}
		Sleep(30 * time.Second)
		list, refused := acts(t, m)
		if len(list) != 1 {
			t.Errorf("acts on a common cause: %+v", list)
		}
		said := 0
		for why, n := range refused {
			if strings.HasPrefix(why, "the same rule fires on other hosts") {
				said += n
			}
		}
		if said < 5 {
			t.Errorf("said %d times; refused: %v", said, refused)
		}
	})
}

// TestRuleActionsStayWithinTheActionBudgetUnderFaults: five rules fire all the time during partitions, changes of leader and
// agent deaths. Their actions stay within the action budget (S7). None starts during a freeze
// (S8) or while the failure gate (S9) is closed. Afterwards actions resume.
func TestRuleActionsStayWithinTheActionBudgetUnderFaults(t *testing.T) {
	tiertest.Slow(t, "takes seconds of CPU time for one history")
	seeds(t, 1, func(t *testing.T, seed uint64) {
		Run(t, Config{Hosts: 5, Seed: seed, Surge: 1}, func(t *testing.T, m *Mesh) {
			b := &budgetRun{t: t, m: m, rng: rand.New(rand.NewPCG(seed, 77)), deaths: map[string][]time.Time{}}
			m.Form()
			m.AwaitVoters(60*time.Second, 3)
			atOnce(t, m)
			for _, name := range []string{"a", "b", "c", "d", "e"} {
				m.Apply(restless(name))
			}
			b.awaitAct("a first act")
			b.rage(7 * time.Minute)
			b.held(5*time.Minute, 3*time.Minute)
			b.awaitAct("an act after the gate has opened")
			list, refused := acts(t, m)
			list = whenEnded(permitted(t, m, list), b.deaths)
			withinBudget(t, list, len(m.Hosts))
			for _, a := range list {
				for _, not := range b.never {
					if a.at.After(not[0]) && a.at.Before(not[1]) {
						t.Errorf("between %s and %s nothing was to be done: %+v", not[0], not[1], a)
					}
				}
			}
			t.Logf("%d acts, %d elections, %d deaths; refused: %v", len(list), m.Elections(), len(b.deaths), refused)
			if m.Elections() < 2 || len(b.deaths) == 0 {
				t.Errorf("%d leaders, %d agents died: the faults did not bite", m.Elections(), len(b.deaths))
			}
		})
	})
}

type budgetRun struct {
	t      *testing.T
	m      *Mesh
	rng    *rand.Rand
	deaths map[string][]time.Time // of agents, by host
	never  [][2]time.Time         // intervals in which no action may start
	done   int                    // number of actions at the last check
}

func (b *budgetRun) kill(h *Host) {
	b.deaths[h.Name] = append(b.deaths[h.Name], time.Now())
	h.Kill()
}

// awaitAct waits for a new action.
func (b *budgetRun) awaitAct(what string) {
	b.t.Helper()
	b.m.Await(30*time.Minute, what, func(context.Context) error {
		list, refused := acts(b.t, b.m)
		if len(list) <= b.done {
			Sleep(20 * time.Second)
			return fmt.Errorf("%d acts; refused: %v", len(list), refused)
		}
		b.done = len(list)
		return nil
	})
}

// rage partitions the mesh into two, three or five groups, kills leaders and restarts agents.
// It then ends all faults.
func (b *budgetRun) rage(d time.Duration) {
	for until := time.Now().Add(d); time.Now().Before(until); {
		switch b.rng.IntN(4) {
		case 0, 1:
			n, island := []int{2, 3, 5}[b.rng.IntN(3)], map[string]int{}
			for i, at := range b.rng.Perm(len(b.m.Hosts)) {
				island[b.m.Hosts[at].Name] = i % n
			}
			b.m.CutLinks(func(from, to string) bool { return island[from] != island[to] })
		case 2:
			ctx, cancel := context.WithTimeout(b.t.Context(), 5*time.Second)
			about, err := b.m.About(ctx)
			cancel()
			if err != nil || about.Leader == "" {
				continue
			}
			if h := b.m.Host(about.Leader); h.Up() {
				b.kill(h)
			}
		default:
			if h := b.m.Hosts[b.rng.IntN(len(b.m.Hosts))]; h.Up() {
				b.kill(h)
			}
		}
		Sleep(time.Duration(10+b.rng.IntN(50)) * time.Second)
		if b.rng.IntN(2) == 0 {
			b.fix()
		}
	}

	b.fix()
	b.m.AwaitMembers(2*time.Minute, len(b.m.Hosts))
}

func (b *budgetRun) fix() {
	b.m.Heal()
	for _, h := range b.m.Hosts {
		if !h.Up() {
			h.Start()
		}
	}
}

// held freezes the mesh and injects faults until the budget has a token again, which no host
// may spend. It then crashes the two non-voters, and thaws the mesh while the failure gate
// stays closed for a time.
func (b *budgetRun) held(frozen, shut time.Duration) {
	m := b.m
	if err := m.Hosts[0].Post(b.t.Context(), "/v1/freeze", nil, api.FreezeRequest{}, nil); err != nil {
		b.t.Fatal(err)
	}
	awaitFrozen(m, time.Minute, len(m.Hosts), m.Hosts...)

	from := time.Now()
	Sleep(15 * time.Second) // actions in progress end
	b.rage(frozen)
	awaitFrozen(m, time.Minute, len(m.Hosts), m.Hosts...)

	voters := m.AwaitVoters(time.Minute, 3)
	var rest []*Host
	for _, h := range m.Hosts {
		if slices.Contains(voters, h.Name) {
			rest = append(rest, h)
			continue
		}
		b.deaths[h.Name] = append(b.deaths[h.Name], time.Now())
		h.Crash()
	}
	Sleep(15 * time.Second) // until all have detected each lost host (L2)

	_, err := thaw(b.t.Context(), rest[0])
	m.must("thaw", err)
	awaitFrozen(m, time.Minute, 0, rest...)
	Sleep(shut)
	b.never = append(b.never, [2]time.Time{from, time.Now()})

	b.fix()
	m.AwaitMembers(2*time.Minute, len(m.Hosts))
}

func TestRuleActsOnAJobWhoseRunsEndBeforeTheyAreReady(t *testing.T) {
	Run(t, Config{Hosts: 1, Seed: 1}, func(t *testing.T, m *Mesh) {
		m.Form()
		job := intent.App{Name: "check", Schedule: "@every 10s", Run: intent.Run{Command: []string{"exit", "1"}}}
		job.Restart.Never = true
		job.Reflexes = []intent.Reflex{{Name: "failed", When: "exit.code != 0", Act: []intent.Action{{Op: "emit", Target: "failed"}}}}
		m.Apply(job)

		Sleep(time.Minute)
		if done, refused := acts(t, m); len(done) < 5 {
			t.Errorf("%d actions for the runs of a minute; refused: %v", len(done), refused)
		}
	})
}

// A rule leaves a host with the last copy of its app, before it has seen that copy end.
func TestRuleThatReturnsToAHostIgnoresItsRemovedCopies(t *testing.T) {
	Run(t, Config{Hosts: 1, Seed: 1, Uncounted: true}, func(t *testing.T, m *Mesh) {
		m.Form()
		app := Stubborn("web", 2, 5*time.Second)
		app.Reflexes = []intent.Reflex{{Name: "fix", When: "check.failures > 3", Act: []intent.Action{{Op: "restart"}}}}
		m.Apply(app)
		m.AwaitReady(time.Minute, "web", 2)
		typeCommand(m, 0, "", "scale", "web", "0")
		Sleep(20 * time.Second)
		typeCommand(m, 0, "", "scale", "web", "1")
		Sleep(3 * time.Minute)
		if _, refused := acts(t, m); len(refused) > 0 {
			t.Errorf("the rule reports %v", refused)
		}
	})
}
