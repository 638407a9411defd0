package reflexes

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// eventRule declares a rule that fires on each event of the sense with the rule's name.
func eventRule(name, act, more string) string {
	return fmt.Sprintf("reflex %q {\n when = \"sense.%s.count > 0\"\n act = %s\n local_repair = true\n%s\n}\n", name, name, act, more)
}

const deployAction = `[run("/usr/local/bin/deploy", { user = "root" })]`

// reactingHost is an engine whose actions take time, and whose senses get events at planned times.
type reactingHost struct {
	t        *testing.T
	e        *Engine
	now      Uptime
	duration time.Duration // of each action
	fails    bool
	onStart  func(rule string) // the effects of an action
	inputs   SafeguardInputs

	planned   []plannedCall
	counts    map[string]int64
	lastEvent Uptime
	readings  []Reading
	runs      []timedRun
	outcomes  []Outcome
}

type plannedCall struct {
	at   Uptime
	call func()
}

type timedRun struct {
	rule, op   string
	target     Target
	start, end Uptime
}

func newReactingHost(t *testing.T, rules string) *reactingHost {
	h := &reactingHost{t: t, e: NewEngine(Config{Boot: "1", Seed: 1}), now: time.Hour, duration: 100 * time.Millisecond, counts: map[string]int64{}}
	h.inputs = SafeguardInputs{Repair: true, FewHosts: true}
	h.e.SetRules(0, compile(t, rules))
	return h
}

func (h *reactingHost) after(d time.Duration, call func()) {
	h.planned = append(h.planned, plannedCall{h.now + d, call})
	slices.SortStableFunc(h.planned, func(a, b plannedCall) int { return cmp.Compare(a.at, b.at) })
}

func (h *reactingHost) eventAfter(d time.Duration, sense string) {
	h.after(d, func() {
		h.counts[sense]++
		h.lastEvent = h.now
		h.readings = append(h.readings, Reading{Var: SenseCount, Target: Target{ScopeSense, sense}, Value: Int(h.counts[sense]), At: h.now})
	})
}

// pass advances by d. It calls Step only when the engine or a planned call asks for it.
func (h *reactingHost) pass(d time.Duration) {
	for end := h.now + d; h.now < end; {
		next := min(end, h.e.NextWakeTime())
		if len(h.planned) > 0 {
			next = min(next, h.planned[0].at)
		}
		h.now = max(h.now, next)
		for len(h.planned) > 0 && h.planned[0].at <= h.now {
			call := h.planned[0].call
			h.planned = h.planned[1:]
			call()
		}

		firings, _ := h.e.Step(h.now, h.readings)
		h.readings = nil
		for _, f := range firings {
			if act, ok := h.e.Permit(h.now, f, h.inputs); ok {
				h.start(act)
			}
		}
		h.e.ActionProgressToGossip(h.now)
		h.outcomes = append(h.outcomes, h.e.TakeOutcomes()...)
	}
}

func (h *reactingHost) start(act PermittedAction) {
	h.runs = append(h.runs, timedRun{act.Rule, act.Do.Op, act.Target, h.now, h.now + h.duration})
	if h.onStart != nil {
		h.onStart(act.Rule)
	}
	ok := !h.fails || act.Do.Op == ""
	h.after(h.duration, func() { h.e.Done(h.now, act.ID, ok, "") })
}

func (h *reactingHost) lastRun() timedRun {
	h.t.Helper()
	if len(h.runs) == 0 {
		h.t.Fatal("nothing has run")
	}
	return h.runs[len(h.runs)-1]
}

func (h *reactingHost) checkPace() {
	h.t.Helper()
	for i, run := range h.runs[1:] {
		if before := h.runs[i]; run.start < before.end || run.start < before.start+time.Second {
			h.t.Fatalf("a run from %s follows one from %s to %s", run.start, before.start, before.end)
		}
	}
}

func (h *reactingHost) calledAPerson() bool {
	return slices.ContainsFunc(h.outcomes, func(o Outcome) bool { return o.NeedsHuman() })
}

// Events from outside, in any rhythm, never stop a rule. Its runs keep their pace, and one begins soon after the last event.
func TestReactionFollowsTheLastEventOfAnyStream(t *testing.T) {
	for _, seed := range tiertest.Seeds(t, 1000) {
		random := rand.New(rand.NewPCG(seed, 96))
		act := []string{deployAction, `[emit("changed")]`, `[run("/bin/deploy"), emit("failed", "critical")]`, `[[run("/bin/a"), run("/bin/b")]]`}[random.IntN(4)]
		h := newReactingHost(t, eventRule("deploy", act, ""))
		h.duration = time.Duration(1+random.IntN(3000)) * time.Millisecond

		var at, longestGap time.Duration
		for range 1 + random.IntN(4) {
			meanGap, isRegular := time.Duration(50+random.IntN(8000))*time.Millisecond, random.IntN(2) == 0
			for range 1 + random.IntN(80) {
				gap := meanGap
				if !isRegular {
					gap = time.Duration(random.ExpFloat64() * float64(meanGap))
				}
				at, longestGap = at+gap, max(longestGap, gap)
				h.eventAfter(at, "deploy")
			}
		}
		h.pass(at + 10*time.Minute)

		h.checkPace()
		last, allowedDelay := h.lastRun(), h.duration+2*longestGap+3*time.Second
		if h.calledAPerson() || last.start < h.lastEvent || last.start > h.lastEvent+allowedDelay || last.op != h.runs[0].op {
			t.Fatalf("seed %d: the last event came at %s, and the last run is %+v; a person was called: %t", seed, h.lastEvent, last, h.calledAPerson())
		}
		if len(h.runs) > int(h.counts["deploy"]) {
			t.Fatalf("seed %d: %d runs for %d events", seed, len(h.runs), h.counts["deploy"])
		}
	}
}

func TestReactionsLeaveTheLimitsToRepairs(t *testing.T) {
	h := newReactingHost(t, eventRule("deploy", deployAction, "")+`reflex "repair" {
  when = "host.memory.available_ratio < 0.05"
  act  = [run("/bin/repair")]
}`)
	for n := range 200 {
		h.eventAfter(time.Duration(n)*2*time.Second, "deploy")
	}
	faultAt := h.now + 5*time.Minute
	h.after(5*time.Minute, func() { h.readings = append(h.readings, at(memory(0.01), h.now)...) })
	h.pass(7 * time.Minute)

	i := slices.IndexFunc(h.runs, func(r timedRun) bool { return r.rule == "repair" })
	if len(h.runs) < 190 || i < 0 || h.runs[i].start != faultAt {
		t.Errorf("%d runs; the repair is number %d", len(h.runs), i)
	}
}

func TestActionsOnTargetsAndOwnLimitsStillLimitARuleOnEvents(t *testing.T) {
	for _, c := range []struct {
		act, more string
		want      int
	}{
		{`[restart("web")]`, "", repairLimit.N},
		{`[[run("/bin/write"), signal("web", "SIGHUP")]]`, "", repairLimit.N},
		{deployAction, `limit = "3/1h"`, 3},
		{deployAction, `cooldown = "5m"`, 2},
	} {
		h := newReactingHost(t, eventRule("deploy", c.act, c.more))
		for n := range 100 {
			h.eventAfter(time.Duration(n)*3*time.Second, "deploy")
		}
		if h.pass(10 * time.Minute); len(h.runs) != c.want {
			t.Errorf("%s %s: %d runs, want %d", c.act, c.more, len(h.runs), c.want)
		}
	}
}

func TestFailedReactionBacksOffButRunsForANewEvent(t *testing.T) {
	h := newReactingHost(t, eventRule("deploy", deployAction, ""))
	h.fails = true
	h.eventAfter(0, "deploy")
	h.pass(20 * time.Minute)
	if len(h.runs) != 1+repairLimit.N || !h.calledAPerson() || h.lastRun().start-h.runs[len(h.runs)-2].end < 16*time.Second {
		t.Fatalf("runs of a failing command: %+v", h.runs)
	}

	h.fails = false
	h.eventAfter(0, "deploy")
	h.pass(2 * time.Minute)
	if troubles, _ := h.e.RulesNeedingAttention(h.now); h.lastRun().start != h.lastEvent || len(troubles) > 0 {
		t.Errorf("the event at %s got the run %+v; troubles: %+v", h.lastEvent, h.lastRun(), troubles)
	}
}

func TestReactionReturnsToItsCommandAfterItHasCalledAPerson(t *testing.T) {
	h := newReactingHost(t, eventRule("deploy", `[run("/bin/deploy"), emit("failed", "critical")]`, ""))
	h.fails = true
	h.eventAfter(0, "deploy")
	h.pass(20 * time.Second)
	if troubles, _ := h.e.RulesNeedingAttention(h.now); len(h.runs) != 3 || h.lastRun().op != "" || len(troubles) != 1 || troubles[0].Severity != "critical" {
		t.Fatalf("runs %+v, troubles %+v", h.runs, troubles)
	}

	h.fails = false
	h.eventAfter(0, "deploy")
	if h.pass(time.Minute); len(h.runs) != 4 || h.lastRun().op != "run" {
		t.Errorf("runs %+v", h.runs)
	}
}

func TestReturningEventStillLeadsToALaterRepair(t *testing.T) {
	h := newReactingHost(t, eventRule("errors", `[run("/bin/flush"), restart("web")]`, ""))
	for n := range 3 {
		h.eventAfter(time.Duration(n)*10*time.Second, "errors")
	}
	if h.pass(time.Minute); len(h.runs) != 3 || h.lastRun().op != "restart" {
		t.Errorf("runs %+v", h.runs)
	}
}

func TestWaitingEventSurvivesANewVersionOfTheRule(t *testing.T) {
	before := eventRule("deploy", deployAction, `limit = "1/1h"`)
	for after, wantRuns := range map[string]int{
		eventRule("deploy", deployAction, ""):                                 2,
		eventRule("deploy", `[restart("web")]`, ""):                           2,
		strings.Replace(before, "> 0", ">= 1", 1):                             2,
		strings.Replace(before, "> 0", "> 5", 1):                              1,
		strings.Replace(before, "sense.deploy.count", "sense.other.count", 1): 1,
	} {
		h := newReactingHost(t, before)
		h.eventAfter(0, "deploy")
		h.eventAfter(10*time.Second, "deploy")
		h.pass(time.Minute)
		h.e.SetRules(h.now, compile(t, after))
		if h.pass(5 * time.Minute); len(h.runs) != wantRuns {
			t.Errorf("%d runs, want %d, with\n%s", len(h.runs), wantRuns, after)
		}
	}
}

func TestNewVersionWaitsForTheCommandOfTheEarlierOne(t *testing.T) {
	h := newReactingHost(t, eventRule("deploy", deployAction, ""))
	h.duration = 20 * time.Second
	h.eventAfter(0, "deploy")
	h.eventAfter(5*time.Second, "deploy")
	h.pass(10 * time.Second)
	h.e.SetRules(h.now, compile(t, eventRule("deploy", `[run("/bin/other")]`, "")))
	if h.pass(time.Minute); len(h.runs) != 2 || h.runs[1].start != h.runs[0].end {
		t.Errorf("runs %+v", h.runs)
	}
}

func TestReactionsOfOneRuleServeAllTargetsInTurn(t *testing.T) {
	h := newReactingHost(t, "reflex \"dump\" {\n scope = \"copy:web\"\n when = \"exit.count > 0\"\n act = [run(\"/bin/dump\")]\n}")
	h.duration = 3 * time.Second
	for n := range int64(20) {
		h.after(time.Duration(n)*time.Second, func() {
			h.readings = Exit{Copy: "web/0", Count: n + 1, At: h.now}.AppendReadings(h.readings)
			h.readings = Exit{Copy: "web/1", Count: 1, At: h.now}.AppendReadings(h.readings)
		})
	}
	h.pass(time.Minute)
	h.checkPace()
	if h.runs[1].target.Name != "web/1" || h.lastRun().start < h.runs[0].start+19*time.Second {
		t.Errorf("runs %+v", h.runs)
	}
}

// A ring of rules, in which each command causes an event for the next rule without a chain of causes, comes to rest. An
// event from outside still gets its command afterwards.
func TestCommandsThatSetEachOtherOffAreStopped(t *testing.T) {
	for _, seed := range tiertest.Seeds(t, 1000) {
		random := rand.New(rand.NewPCG(seed, 97))
		ring, rules := []string{"a", "b", "c"}[:1+random.IntN(3)], ""
		for _, name := range ring {
			rules += eventRule(name, deployAction, []string{"", `for = "2s"`}[random.IntN(2)])
		}
		h := newReactingHost(t, rules)
		h.duration = time.Duration(1+random.IntN(3000)) * time.Millisecond
		delay := time.Duration(1+random.IntN(5000)) * time.Millisecond
		h.onStart = func(rule string) {
			h.eventAfter(delay+time.Duration(random.IntN(300))*time.Millisecond, ring[(slices.Index(ring, rule)+1)%len(ring)])
		}
		h.eventAfter(0, "a")
		h.pass(time.Hour)

		isLoop := func(o Outcome) bool { return o.Kind == Off && o.Reason == ReasonLoop }
		if len(h.runs) > 2*runsBeforeLoopTest*len(ring) || !slices.ContainsFunc(h.outcomes, isLoop) {
			t.Fatalf("seed %d: %d rules ran %d times, last at %s", seed, len(ring), len(h.runs), h.lastRun().start)
		}

		h.onStart, h.runs = nil, nil
		for _, name := range ring {
			h.eventAfter(0, name)
		}
		if h.pass(5 * time.Second); len(h.runs) != len(ring) {
			t.Fatalf("seed %d: runs for events from outside: %+v", seed, h.runs)
		}
	}
}

// The host that has the first turn passes it on, although its own events never pause.
func TestSteadyReactionsCountAsHelpedForOtherHosts(t *testing.T) {
	h := newReactingHost(t, eventRule("deploy", deployAction, ""))
	h.inputs = SafeguardInputs{Repair: true, SameRule: 3}
	for n := range 20 {
		h.eventAfter(time.Duration(n)*time.Second, "deploy")
	}
	h.pass(10 * time.Second)
	if phase := h.e.rules.list[0].turn.localPhase(h.now); phase != PhaseHelped {
		t.Errorf("phase %d after the runs %+v", phase, h.runs)
	}

	h.inputs.Others = []PeerActionProgress{{Host: "h2", Phase: PhaseTrying}, {Host: "h3", Phase: PhaseTrying}}
	if h.pass(time.Minute); h.lastRun().start < h.lastEvent {
		t.Errorf("the host waits for a turn again: %+v", h.runs)
	}
}

func TestNewRuleReactsToAnEarlierEventWhenItsStageArrives(t *testing.T) {
	for hasEarlierVersion, wantRuns := range map[bool]int{false: 1, true: 0} {
		h := newReactingHost(t, eventRule("deploy", deployAction, ""))
		rule := h.e.rules.list[0].rule
		h.e.SetRules(h.now, []*Rule{rule.WithRolloutState(RuleRolloutState{ID: 7, Why: "stage 1 of 3", Whole: hasEarlierVersion})})
		for n := range 20 {
			h.eventAfter(time.Duration(n)*time.Second, "deploy")
		}
		if h.pass(4 * time.Minute); len(h.runs) != 0 {
			t.Fatalf("runs before the stage: %+v", h.runs)
		}

		h.e.SetRules(h.now, []*Rule{rule.WithRolloutState(RuleRolloutState{ID: 7})})
		if h.pass(time.Minute); len(h.runs) != wantRuns {
			t.Errorf("with an earlier version: %t; runs %+v", hasEarlierVersion, h.runs)
		}
	}
}
