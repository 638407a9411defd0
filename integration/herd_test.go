package integration

import (
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/admit"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

// herd is a mesh of five hosts that share one metric, with rules that fire when it goes bad:
// one rule drains each host, and one in each of five apps evicts its copy. No action improves
// the metric.
type herd struct {
	*rig.Rig
	t      *testing.T
	rnd    *rand.Rand
	metric string // file that the sense of every host reads
	rounds int
}

const herdHosts = 5

var safeguards = flag.Bool("safeguards", false, "try the action budget, the freeze and the failure gate on real agents")

func newHerd(t *testing.T, seed uint64) *herd {
	t.Helper()
	if !*safeguards {
		t.Skip("takes minutes: asked for by -safeguards")
	}
	h := &herd{Rig: rig.New(t, herdHosts), t: t, rnd: rand.New(rand.NewPCG(seed, 1))}
	dir := newWitness(t).dir // sense commands can read it without privileges
	h.metric = filepath.Join(dir, "metric")
	h.turn("0")
	h.Start("--allow-run")
	awaitVoters(t, h.Rig, 3)
	intents := fmt.Sprintf("sense \"metric\" {\n  command = [\"/bin/cat\", %q]\n  every = \"1s\"\n}\n%s", h.metric, fleeing("shed", "drain_self()"))
	for _, name := range []string{"a", "b", "c", "d", "e"} {
		intents += fmt.Sprintf("app %q {\n  run { command = [\"/bin/sleep\", \"100000\"] }\n%s}\n", name, fleeing("flee", "evict()"))
	}
	first := h.Hosts[0]
	first.Must("mesh", "set", "reflex_stage=off") // all of them at once, from the start
	first.Must("apply", first.File("herd.hcl", intents))
	for _, x := range h.Hosts {
		rig.Await(t, func() error { return watches(x) })
	}
	return h
}

func fleeing(name, act string) string {
	return fmt.Sprintf("reflex %q {\n  scope = \"sense:metric\"\n  when = \"sense.value > 1.0\"\n  act = [%s]\n  cooldown = \"1s\"\n  limit = \"100/10m\"\n}\n",
		name, act)
}

// watches returns an error until all rules of a host see a good metric.
func watches(h *rig.Host) error {
	var rules []api.LocalReflex
	if err := h.Get("/v1/local/reflexes", &rules); err != nil {
		return err
	}
	for _, l := range rules {
		if len(l.Targets) != 1 || l.Targets[0].Truth != "false" {
			return fmt.Errorf("a rule of %s knows nothing: %+v", h.Name, l)
		}
	}
	if len(rules) == 0 {
		return fmt.Errorf("%s has no rules", h.Name)
	}
	return nil
}

// turn sets the metric of all hosts at once.
func (h *herd) turn(value string) {
	h.t.Helper()
	err := os.WriteFile(h.metric+".new", []byte(value+"\n"), 0o644)
	if err == nil {
		err = os.Rename(h.metric+".new", h.metric)
	}
	if err != nil {
		h.t.Fatal(err)
	}
}

// leader returns the leader, once all running hosts agree on it.
func (h *herd) leader() (lead *rig.Host) {
	h.t.Helper()
	rig.Await(h.t, func() error {
		names := map[string]bool{}
		for _, x := range h.Hosts {
			var m api.Mesh
			if !x.Running() {
				continue
			}
			if err := x.Get("/v1/mesh", &m); err != nil {
				return err
			}
			names[m.Leader] = true
		}
		for _, x := range h.Hosts {
			if lead = x; len(names) == 1 && names[x.Name] && x.Running() {
				return nil
			}
		}
		return fmt.Errorf("they name %v as their leader", slices.Collect(maps.Keys(names)))
	})
	return lead
}

// round partitions the mesh, injects a fault and makes the metric bad. It ends the partition
// and the fault before any host is seen as failed, because a closed failure gate would leave
// the other safeguards untested.
func (h *herd) round(islands int, harm func(lead *rig.Host) (fix func())) {
	h.t.Helper()
	h.rounds++
	lead := h.leader()
	groups := make([][]*rig.Host, islands)
	for i, at := range h.rnd.Perm(len(h.Hosts)) {
		groups[i%islands] = append(groups[i%islands], h.Hosts[at])
	}
	h.turn("2")
	h.Partition(groups...)
	begun := time.Now()
	fix := harm(lead)
	pause(unseen - time.Since(begun))
	h.Heal()
	fix()
	pause(time.Second) // requests made during the partition are answered
}

// stopped pauses an agent with SIGSTOP. The returned function resumes it.
func stopped(h *rig.Host) (fix func()) {
	h.Signal(syscall.SIGSTOP)
	return func() { h.Signal(syscall.SIGCONT) }
}

// reborn kills an agent and starts it again.
func (h *herd) reborn(x *rig.Host) {
	h.t.Helper()
	x.Kill()
	x.StartAgent("--allow-run")
}

// told returns the events in a host's recorder, in order.
func (h *herd) told(x *rig.Host, filter string) (list []events.Event) {
	h.t.Helper()
	rig.Await(h.t, func() error {
		list = nil
		c := x.Client()
		defer c.CloseIdle()
		return c.Stream(h.t.Context(), "/v1/local/events", url.Values{"since": {"1h"}, "filter": {filter}}, func(line []byte) bool {
			var e events.Event
			if err := json.Unmarshal(line, &e); err != nil {
				h.t.Fatalf("event %q: %v", line, err)
			}
			list = append(list, e)
			return true
		})
	})
	return list
}

// bolt is one action of a rule, begun or not, as its host recorded it.
type bolt struct {
	host *rig.Host
	at   time.Time
	events.ReflexFired
}

// bolts returns the actions of all running hosts, and the reasons for suppressed actions by
// host. It fails the test if an action was recorded during a freeze (S8).
func (h *herd) bolts() (list []bolt, refused map[string]map[string]int) {
	h.t.Helper()
	refused = map[string]map[string]int{}

	for _, x := range h.Hosts {
		why := map[string]int{}
		refused[x.Name] = why
		if !x.Running() {
			continue
		}
		frozen := false
		for _, e := range h.told(x, ">") {
			switch e.Kind() {
			case "freeze.frozen":
				frozen = true
			case "freeze.thawed":
				frozen = false
			case "reflex.fired":
				b := bolt{host: x, at: e.Time}
				if err := json.Unmarshal(e.Data, &b.ReflexFired); err != nil {
					h.t.Fatal(err)
				}
				list = append(list, b)
				if frozen {
					h.t.Errorf("%s acted after it had shown that it is frozen: %+v", x.Name, b.ReflexFired)
				}
			case "reflex.suppressed":
				var s events.ReflexSuppressed
				if err := json.Unmarshal(e.Data, &s); err != nil {
					h.t.Fatal(err)
				}
				reason, _, _ := strings.Cut(s.Reason, ";")
				reason, _, _ = strings.Cut(reason, " (")
				why[reason]++
			}
		}
	}

	slices.SortFunc(list, func(a, b bolt) int { return a.at.Compare(b.at) })
	return list, refused
}

// permitted drops the actions whose agent died while it asked, and which no leader committed.
func (h *herd) permitted(list []bolt) []bolt {
	h.t.Helper()
	var decided []events.Event
	for _, x := range h.Hosts {
		decided = slices.Concat(decided, h.told(x, "host.>"), h.told(x, "app.>"))
	}
	return slices.DeleteFunc(list, func(b bolt) bool {
		why := fmt.Sprintf("reflex %s (act %d)", admit.RuleName(b.Rule, b.App), b.Act)
		committed := slices.ContainsFunc(decided, func(e events.Event) bool {
			return strings.Contains(string(e.Data), why) && strings.Contains(e.Subject+string(e.Data), b.host.Name)
		})
		return b.Result == "the agent ended before it was known" && !committed
	})
}

// elections counts the leaders that there were.
func (h *herd) elections() (n int) {
	for _, x := range h.Hosts {
		for _, e := range h.told(x, "leader.>") {
			if e.Kind() == "leader.elected" {
				n++
			}
		}
	}
	return n
}

// sum adds up over hosts.
func sum(refused map[string]map[string]int) map[string]int {
	all := map[string]int{}
	for _, why := range refused {
		for reason, n := range why {
			all[reason] += n
		}
	}
	return all
}

// A metric repeatedly exceeds its limit on all hosts at once. The mesh is partitioned into
// two, three and five groups, leaders are paused or killed, and the agent that has acted is
// killed. The mesh takes exactly one action: the action budget (S7) allows no more, because
// the run is shorter than its window.
func TestActionBudgetHoldsAcrossPartitions(t *testing.T) {
	t.Parallel()
	h := newHerd(t, 7)
	begun := time.Now()
	for _, islands := range []int{5, 3, 2} {
		h.round(islands, stopped)
		h.turn("0")
	}
	h.turn("2")
	var first bolt
	took := waittest.Within(t, 5*time.Minute, "a host acts", func() error { // a paused host is in self-doubt for a minute
		list, refused := h.bolts()
		if len(list) == 0 {
			return fmt.Errorf("nobody has acted: %v", refused)
		}
		first = list[0]
		return nil
	})
	t.Logf("%s %s after %s: %s", first.host.Name, first.Action, took.Round(time.Millisecond), first.Result)
	for _, islands := range []int{2, 3, 5} {
		h.turn("0")
		h.round(islands, func(lead *rig.Host) func() {
			h.reborn(lead)
			return func() { h.reborn(first.host) }
		})
	}
	h.AwaitHosts(herdHosts)
	lead := h.leader()
	lead.Must("apply", lead.File("more.hcl", sleepers("more", 2)))
	list, refused := h.bolts()
	list = h.permitted(list)
	why, elections := sum(refused), h.elections()
	t.Logf("%d acts, %d elections, %d rounds in %s; refused: %v", len(list), elections, h.rounds, time.Since(begun).Round(time.Second), why)
	if most := state.MaxActionsPerWindow(herdHosts); len(list) > most && list[most].at.Sub(list[0].at) < state.BudgetWindow {
		t.Errorf("%d acts, %d are allowed: %+v", len(list), most, list)
	}
	if elections < 4 || len(why) < 2 { // one at the start, and one for each leader that died
		t.Errorf("%d elections, refused %v: the faults did not bite", elections, why)
	}
}

// A token is available and the rules of all hosts hold. Yet no host acts after it has shown a
// freeze (S8), or while two dead hosts of five close the failure gate (S9). The test also
// restarts leaders and other agents.
func TestFreezeAndMassFailureBlockAllRules(t *testing.T) {
	t.Parallel()
	h := newHerd(t, 8)
	h.Hosts[h.rnd.IntN(herdHosts)].Must("freeze")
	awaitFrozen(t, true, h.Hosts...)
	h.round(2, func(lead *rig.Host) func() {
		h.reborn(lead)
		return func() { h.reborn(others(h.Rig, lead)[0]) }
	})
	h.awaitRefused("frozen", h.Hosts...)

	lead := h.leader()
	dead := siteWithoutQuorum(t, h.Rig)
	rest := others(h.Rig, dead...)
	for _, x := range dead {
		x.Crash()
	}
	h.AwaitHosts(herdHosts - len(dead))
	lead.Must("thaw")
	awaitFrozen(t, false, rest...)
	h.turn("0")
	h.awaitCalm(rest)
	h.turn("2")
	h.awaitRefused("too many hosts look unhealthy", rest...)
	restarted := h.leader()
	h.reborn(restarted)
	h.leader()
	pause(unseen) // time for the rules to act, if they could
	back := time.Now()
	for _, x := range dead {
		x.Reboot()
		x.StartAgent("--allow-run")
	}
	h.AwaitHosts(herdHosts)
	list, refused := h.bolts()
	elections := h.elections()
	t.Logf("%d elections; refused: %v", elections, sum(refused))
	// A restarted agent does not know that the gate was shut. It may act as soon as the dead
	// hosts are back, if the leader was restarted too.
	if slices.ContainsFunc(list, func(b bolt) bool { return b.at.Before(back) || !slices.Contains(dead, b.host) && b.host != restarted }) {
		t.Errorf("acts: %+v", list)
	}
	if elections < 3 {
		t.Errorf("%d elections: the faults did not bite", elections)
	}
	if os.Getenv("GANGLION_TEST_SOAK") == "" {
		return // the failure gate opens only after two healthy minutes
	}
	waittest.Within(t, 6*time.Minute, "the failure gate opens", func() error {
		if list, refused := h.bolts(); len(list) == 0 {
			return fmt.Errorf("nobody acts when nothing holds it: %v", refused)
		}
		return nil
	})
}

// awaitCalm waits until hosts know that the metric is good.
func (h *herd) awaitCalm(hosts []*rig.Host) {
	h.t.Helper()
	for _, x := range hosts {
		rig.Await(h.t, func() error { return watches(x) })
	}
}

// awaitRefused waits until each of the hosts has suppressed an action for the reason.
func (h *herd) awaitRefused(reason string, hosts ...*rig.Host) {
	h.t.Helper()
	rig.Await(h.t, func() error {
		_, refused := h.bolts()
		for _, x := range hosts {
			if refused[x.Name][reason] == 0 {
				return fmt.Errorf("%s is not refused for %q: %v", x.Name, reason, refused[x.Name])
			}
		}
		return nil
	})
}
