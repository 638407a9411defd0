package reflexes

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

const repairRule = `reflex "repair" {
  when     = "host.swap.used_ratio > 0.5"
  act      = [run("/bin/repair", { user = "root" }), emit("no-repair", "critical")]
  cooldown = "30s"
  limit    = "20/1h"
}`

// actionEffect is what the action of a simulated host does.
type actionEffect int

const (
	helps actionEffect = iota
	doesNothing
	helpsBriefly // the condition returns within a minute
	killsTheHost
	killsTheHostAtOnce // before it can announce that it has acted
)

const simTick = 250 * time.Millisecond

// simHost is an engine with its condition, and with what it has heard by gossip.
type simHost struct {
	name     string
	engine   *Engine
	started  Uptime
	sickFrom Uptime // never while it is well
	dead     bool
	cutOff   bool
	absent   bool // it has nothing to act on
	acted    []Uptime

	wishes map[int]Uptime // by host
	phases map[int]heardPhase
}

type heardPhase struct {
	phase ActionPhase
	at    Uptime
}

// simMesh runs one rule on some hosts. Gossip takes up to a second.
type simMesh struct {
	t      *testing.T
	rnd    *rand.Rand
	rules  []*Rule
	effect actionEffect
	now    Uptime
	hosts  []*simHost
	due    map[Uptime][]func()
}

// newSimMesh returns hosts on all of which the condition begins within half a second.
func newSimMesh(t *testing.T, rules []*Rule, seed uint64, hosts int, effect actionEffect) *simMesh {
	m := &simMesh{t: t, rnd: rand.New(rand.NewPCG(seed, 1)), rules: rules, effect: effect, due: map[Uptime][]func(){}}
	for i := range hosts {
		h := &simHost{name: fmt.Sprint("h", i), sickFrom: 10*time.Second + m.within(time.Second/2)}
		m.hosts = append(m.hosts, h)
		m.startAgent(h, nil)
	}
	return m
}

func (m *simMesh) within(d time.Duration) time.Duration {
	return simTick * time.Duration(1+m.rnd.IntN(int(d/simTick)))
}

func (m *simMesh) after(d time.Duration, do func()) { m.due[m.now+d] = append(m.due[m.now+d], do) }

func (m *simMesh) startAgent(h *simHost, snapshot []byte) {
	h.engine, h.started = NewEngine(Config{Boot: "1", Seed: 1}), m.now
	h.wishes, h.phases = map[int]Uptime{}, map[int]heardPhase{}
	if err := h.engine.Restore(m.now, snapshot, nil); err != nil {
		m.t.Fatal(err)
	}
	h.engine.SetRules(m.now, m.rules)
}

func (m *simMesh) restartAgent(h *simHost) {
	snapshot, err := h.engine.Snapshot()
	if err != nil {
		m.t.Fatal(err)
	}
	m.startAgent(h, snapshot)
}

func (m *simMesh) pass(d time.Duration) {
	for end := m.now + d; m.now < end; {
		m.now += simTick
		for _, do := range m.due[m.now] {
			do()
		}
		delete(m.due, m.now)
		for i, h := range m.hosts {
			if !h.dead {
				m.step(i, h)
			}
		}
	}
}

func (m *simMesh) step(i int, h *simHost) {
	swap := Reading{Var: HostSwapUsed, Target: Host(), Value: Float(float64(boolToInt(m.now >= h.sickFrom))), At: m.now}
	firings, _ := h.engine.Step(m.now, []Reading{swap})
	for _, f := range firings {
		if act, ok := h.engine.Permit(m.now, f, m.authority(i, h, f)); ok {
			h.engine.Done(m.now, act.ID, true, "")
			if act.Do.Op == "run" {
				m.perform(h)
			}
		}
	}
	h.engine.TakeOutcomes()
	h.engine.TakeRecords()

	sent := m.now
	if h.engine.ShouldAnnounceFiringRules() {
		m.gossip(i, func(to *simHost) { to.wishes[i] = sent })
	}
	announcements, _ := h.engine.ActionProgressToGossip(m.now)
	for _, a := range announcements {
		m.gossip(i, func(to *simHost) {
			if to.phases[i].at <= sent {
				to.phases[i] = heardPhase{a.Phase, sent}
			}
		})
	}
}

func (m *simMesh) gossip(from int, hear func(to *simHost)) {
	for i, to := range m.hosts {
		if i != from && !m.hosts[from].dead && !m.hosts[from].cutOff && !to.cutOff {
			m.after(m.within(time.Second), func() { hear(to) })
		}
	}
}

func (m *simMesh) authority(self int, h *simHost, f Firing) SafeguardInputs {
	a := SafeguardInputs{Repair: true, GateShut: true, SameRule: 1, JustStarted: m.now-h.started < PhaseRepeat+announcementWait}
	a.CutOff = h.cutOff
	a.Absent = h.absent && f.Class != ClassTell
	for i, other := range m.hosts {
		if at, wished := h.wishes[i]; wished && m.now-at < time.Minute {
			a.SameRule++
		}
		if heard, ok := h.phases[i]; ok && m.now-heard.at < PhaseExpiry {
			a.Others = append(a.Others, PeerActionProgress{other.name, heard.phase, i < self})
		} else if (other.dead || h.cutOff) && slices.Contains(f.Awaited, other.name) {
			a.Others = append(a.Others, PeerActionProgress{Host: other.name, Phase: PhaseLost})
		}
	}
	return a
}

func (m *simMesh) perform(h *simHost) {
	h.acted = append(h.acted, m.now)
	switch m.effect {
	case helps:
		m.after(m.within(10*time.Second), func() { h.sickFrom = never })
	case helpsBriefly:
		h.sickFrom = m.now + m.within(40*time.Second)
	case killsTheHost:
		m.after(m.within(10*time.Second), func() { h.dead = true })
	case killsTheHostAtOnce:
		h.dead = true
	}
}

// firstActions returns when each host first acted, in order.
func (m *simMesh) firstActions() (times []Uptime) {
	for _, h := range m.hosts {
		if len(h.acted) > 0 {
			times = append(times, h.acted[0])
		}
	}
	return slices.Sorted(slices.Values(times))
}

func (h *simHost) trouble(now Uptime) (t RuleTrouble) {
	if list, _ := h.engine.RulesNeedingAttention(now); len(list) > 0 {
		return list[0]
	}
	return t
}

func eachSeed(t *testing.T, n int, test func(t *testing.T, seed uint64)) {
	for _, seed := range tiertest.Seeds(t, n) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) { test(t, seed) })
	}
}

// Whatever happens to some hosts on the way, each that can act does so, and the mesh comes to rest.
func TestRuleWhoseActionHelpsEventuallyActsOnEveryAffectedHost(t *testing.T) {
	rules := compile(t, repairRule)
	eachSeed(t, 100, func(t *testing.T, seed uint64) {
		m := newSimMesh(t, rules, seed, 3+int(seed%10), helps)
		for _, h := range m.hosts {
			switch m.rnd.IntN(8) {
			case 0:
				h.absent = true
			case 1:
				h.engine.Mute(0, "repair", Target{}, m.within(5*time.Minute), false)
			case 2:
				h.sickFrom += m.within(5 * time.Minute)
			case 3:
				m.after(m.within(3*time.Minute), func() { m.restartAgent(h) })
			case 4:
				m.after(m.within(3*time.Minute), func() { h.engine.Reset(m.now, "repair", Host()) })
			}
		}

		m.pass(12 * time.Minute)
		for _, h := range m.hosts {
			if h.absent != (len(h.acted) == 0) {
				t.Errorf("%s acted at %v; it has nothing to act on: %v", h.name, h.acted, h.absent)
			}
			if trouble := h.trouble(m.now); !h.absent && trouble != (RuleTrouble{}) {
				t.Errorf("%s has %+v", h.name, trouble)
			}
		}

		m.pass(turnExemption + time.Minute)
		for _, h := range m.hosts {
			if _, again := h.engine.ActionProgressToGossip(m.now); again {
				t.Errorf("%s is not at rest: %+v", h.name, h.engine.rules.list[0].turn)
			}
		}
	})
}

func TestRepairSpreadsOverHostsInGrowingBatches(t *testing.T) {
	m := newSimMesh(t, compile(t, repairRule), 1, 31, helps)
	m.pass(10 * time.Minute)
	times := m.firstActions()
	if len(times) != len(m.hosts) {
		t.Fatalf("%d hosts have acted", len(times))
	}

	// An action has helped after a minute at the earliest.
	for i, at := range times {
		helped, _ := slices.BinarySearch(times, at-stablePeriod+1)
		if trying := i + 1 - helped; trying > min(1+helped, MaxBatch) {
			t.Errorf("at %v, %d hosts try and at most %d have helped", at, trying, helped)
		}
	}
	if rounds := 6; times[len(times)-1] > time.Duration(rounds)*80*time.Second { // 1, 2, 4, 8, 8, 8
		t.Errorf("the hosts acted at %v", times)
	}
}

func TestHarmfulRuleStopsAfterTheFirstHost(t *testing.T) {
	rules := compile(t, repairRule)
	eachSeed(t, 100, func(t *testing.T, seed uint64) {
		effect := []actionEffect{doesNothing, helpsBriefly, killsTheHost, killsTheHostAtOnce}[seed%4]
		m := newSimMesh(t, rules, seed, 3+int(seed%7), effect)
		for i, h := range m.hosts {
			switch {
			case effect >= killsTheHost: // a new agent does not know of a host that has gone silent before
			case i >= MinHostsForTurns && m.rnd.IntN(3) == 0:
				h.sickFrom += m.within(5 * time.Minute)
			case m.rnd.IntN(3) == 0:
				m.after(20*time.Second+m.within(5*time.Minute), func() { m.restartAgent(h) })
			}
		}

		m.pass(10 * time.Minute)
		if times := m.firstActions(); len(times) != 1 {
			t.Fatalf("effect %d: hosts first acted at %v", effect, times)
		}
		for _, h := range m.hosts {
			if trouble := h.trouble(m.now); len(h.acted) == 0 && (trouble.State != TroubleCommonCause || trouble.Emit != "no-repair") {
				t.Errorf("effect %d: %s has %+v", effect, h.name, trouble)
			}
		}
	})
}

func TestHostsWaitingOnAnotherHostsFailedRepairResumeOnceItClears(t *testing.T) {
	for name, c := range map[string]struct {
		effect actionEffect
		exit   func(m *simMesh, first *simHost)
	}{
		"the first host gets well": {doesNothing, func(_ *simMesh, first *simHost) { first.sickFrom = never }},
		"it is reset":              {doesNothing, func(m *simMesh, first *simHost) { first.engine.Reset(m.now, "repair", Host()) }},
		"it is muted":              {doesNothing, func(m *simMesh, first *simHost) { first.engine.Mute(m.now, "repair", Target{}, time.Hour, false) }},
		"it returns":               {killsTheHost, func(_ *simMesh, first *simHost) { first.dead, first.sickFrom = false, never }},
		"the others are reset": {killsTheHost, func(m *simMesh, _ *simHost) {
			for _, h := range m.hosts[1:] {
				h.engine.Reset(m.now, "repair", Host())
			}
		}},
	} {
		m := newSimMesh(t, compile(t, repairRule), 1, 4, c.effect)
		m.pass(5 * time.Minute)
		if len(m.firstActions()) != 1 || len(m.hosts[0].acted) == 0 {
			t.Fatalf("%s: hosts acted at %v", name, m.firstActions())
		}
		m.effect = helps
		c.exit(m, m.hosts[0])
		m.pass(5 * time.Minute)
		if times := m.firstActions(); len(times) != len(m.hosts) {
			t.Errorf("%s: hosts acted at %v", name, times)
		}
	}
}

// A host that loses its link while it waits finds the first host unreachable. Nobody can reset it there.
func TestHostCutOffWhileAwaitingItsTurnRunsTheRepairAnyway(t *testing.T) {
	m := newSimMesh(t, compile(t, repairRule), 1, 3, helps)
	m.pass(20 * time.Second)
	last := m.hosts[2]
	if len(last.acted) > 0 {
		t.Fatalf("the last host has not waited: %v", last.acted)
	}
	last.cutOff = true
	m.pass(PhaseExpiry + 5*time.Second)
	if len(last.acted) == 0 {
		t.Errorf("it has not acted, and has %+v", last.trouble(m.now))
	}
}

func TestRestartedAgentWithNothingToRepairDoesNotBlockOtherHosts(t *testing.T) {
	m := newSimMesh(t, compile(t, repairRule), 1, 4, helps)
	idle := m.hosts[0]
	idle.absent = true
	for _, h := range m.hosts[1:] {
		h.sickFrom = 6 * time.Minute
	}
	m.pass(5 * time.Minute) // it has come to the last step
	m.restartAgent(idle)
	m.pass(6 * time.Minute)
	if times := m.firstActions(); len(times) != 3 {
		t.Errorf("hosts acted at %v", times)
	}
}

func TestRepairRuleThatHoldsOnOnlyTwoHostsActsOnBothWithoutWaiting(t *testing.T) {
	m := newSimMesh(t, compile(t, repairRule), 1, 2, doesNothing)
	m.pass(15 * time.Second)
	if times := m.firstActions(); len(times) != 2 {
		t.Errorf("hosts acted at %v", times)
	}
}

// Commands without a user do not listen, so all hosts run one before they have heard of each other.
func TestOnlyOneHostRetriesARepairThatSeveralRanAtOnce(t *testing.T) {
	m := newSimMesh(t, compile(t, `reflex "repair" {
  when = "host.swap.used_ratio > 0.5"
  act  = [run("/bin/repair")]
}`), 1, 4, doesNothing)
	for _, h := range m.hosts[1:] {
		h.sickFrom = 10 * time.Second
	}
	m.hosts[0].sickFrom = 30 * time.Second // the first in order, but it has not acted yet
	m.pass(10 * time.Minute)
	var counts []int
	for _, h := range m.hosts {
		counts = append(counts, len(h.acted))
	}
	if !slices.Equal(counts, []int{0, 2, 1, 1}) {
		t.Errorf("the hosts acted %v times", counts)
	}
}
