package reflexes

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

const redisRule = `reflex "redis" {
  scope        = "unit:redis.service"
  when         = "unit.state != 'active'"
  act          = [restart(), emit("redis-dead", "critical")]
  local_repair = true
}`

var redisUnit = Target{ScopeUnit, "redis.service"}

func unitReadings(unit Target, state string, inUse bool) []Reading {
	readings := []Reading{{Var: UnitInUse, Target: unit, Value: Bool(inUse)}}
	if state != "" {
		readings = append(readings, Reading{Var: UnitState, Target: unit, Value: Text(state)})
	}
	return readings
}

func senseReading(id VarID, sense string, v Value) Reading {
	return Reading{Var: id, Target: Target{ScopeSense, sense}, Value: v}
}

// repairHost runs rules on a host that allows their repairs.
type repairHost struct {
	*hostUnderTest
	inputs   SafeguardInputs
	failWith string // the error of each action that changes something
	acts     []PermittedAction
	outcomes []Outcome
}

func newRepairHost(t *testing.T, rules []*Rule, facts ...Reading) *repairHost {
	h := &repairHost{hostUnderTest: newHost(t, "1", rules), inputs: SafeguardInputs{Repair: true, FewHosts: true}}
	h.facts = facts
	return h
}

func (h *repairHost) run(d time.Duration) {
	for end := h.now + d; h.now < end; {
		h.now += 100 * time.Millisecond
		firings, _ := h.e.Step(h.now, at(h.facts, h.now))
		for _, f := range firings {
			if act, ok := h.e.Permit(h.now, f, h.inputs); ok {
				h.acts = append(h.acts, act)
				h.e.Done(h.now, act.ID, act.Do.Op == "" || h.failWith == "", h.failWith)
			}
		}
		h.outcomes = append(h.outcomes, h.e.TakeOutcomes()...)
	}
}

func (h *repairHost) reported(reason Reason) bool {
	return slices.ContainsFunc(h.outcomes, func(o Outcome) bool { return o.Reason == reason })
}

func (h *repairHost) troubleText() string {
	list, _ := h.e.RulesNeedingAttention(h.now)
	if len(list) == 0 {
		return ""
	}
	return fmt.Sprintf("%s %s: %s", list[0].State, list[0].Severity, list[0].Why)
}

func TestLocalRepairHasDefaultLimits(t *testing.T) {
	if r := compile(t, redisRule)[0]; r.limit != (RateLimit{6, time.Hour}) || r.cooldown != time.Minute {
		t.Errorf("the limit is %v, and the cooldown %v", r.limit, r.cooldown)
	}
}

func TestLocalRepairCoordinatesOnlyIfManyHostsAreAffected(t *testing.T) {
	for fewHosts, want := range map[bool]time.Duration{true: 100 * time.Millisecond, false: 100*time.Millisecond + announcementWait} {
		h := newRepairHost(t, compile(t, redisRule), unitReadings(redisUnit, "active", true)...)
		h.inputs.FewHosts = fewHosts
		h.run(time.Minute)

		h.facts = unitReadings(redisUnit, "failed", true)
		killed := h.now
		for len(h.acts) == 0 && h.now < killed+time.Minute {
			h.run(100 * time.Millisecond)
		}
		if took := h.now - killed; took != want {
			t.Errorf("few hosts: %v; the restart came after %v, want %v", fewHosts, took, want)
		}
	}
}

func TestRuleReportsAMissingOrDisabledUnitAndDoesNotAct(t *testing.T) {
	const probe = `reflex "probe" {
  scope    = "sense:page"
  when     = "!sense.ok"
  act      = [restart("unit:redis.service"), emit("dead", "critical")]
  limit    = "6/1h"
  cooldown = "1m"
}`
	for name, c := range map[string]struct{ rule, state, trouble string }{
		"a disabled unit":           {redisRule, "inactive", "unable : redis.service is disabled and has not run"},
		"a missing unit":            {redisRule, "", "unable : redis.service is not installed"},
		"a probe of a missing unit": {probe, "", "unable : redis.service is not installed"},
	} {
		h := newRepairHost(t, compile(t, c.rule), append(unitReadings(redisUnit, c.state, false), senseReading(SenseOK, "page", Bool(false)))...)
		if h.run(10 * time.Minute); len(h.outcomes) > 0 || h.troubleText() != c.trouble || h.e.RepairsWithTargets() != nil {
			t.Errorf("%s: outcomes %v, trouble %q, targets of %q", name, h.outcomes, h.troubleText(), h.e.RepairsWithTargets())
		}
	}
}

func TestLocalRepairWaitsUntilItKnowsWhetherAnInactiveUnitIsInUse(t *testing.T) {
	h := newRepairHost(t, compile(t, redisRule), Reading{Var: UnitState, Target: redisUnit, Value: Text("inactive")})
	if h.run(10 * time.Second); len(h.acts) > 0 {
		t.Fatal("the rule has started a unit that may be disabled")
	}
	h.facts = unitReadings(redisUnit, "inactive", true)
	if h.run(time.Second); len(h.acts) != 1 {
		t.Errorf("%d actions on a unit that is in use", len(h.acts))
	}
}

func TestRuleWithoutLocalRepairActsOnADisabledSystemdUnit(t *testing.T) {
	rule := strings.Replace(redisRule, "local_repair = true", "limit = \"6/1h\"\ncooldown = \"1m\"", 1)
	h := newRepairHost(t, compile(t, rule), unitReadings(redisUnit, "inactive", false)...)
	if h.run(5 * time.Second); len(h.acts) != 1 {
		t.Errorf("%d actions", len(h.acts))
	}
}

func TestFailedRepairIsReportedImmediately(t *testing.T) {
	h := newRepairHost(t, compile(t, redisRule), unitReadings(redisUnit, "failed", true)...)
	h.failWith = "the job failed"
	const want = "failed critical: restart() failed: the job failed"
	if h.run(3 * time.Second); h.troubleText() != want {
		t.Errorf("after the first try: %q", h.troubleText())
	}
	if h.run(3 * time.Minute); h.troubleText() != want || len(h.acts) != 3 || h.acts[2].Tell == nil {
		t.Errorf("after all steps: %q, with the actions %v", h.troubleText(), h.acts)
	}

	h.facts = unitReadings(redisUnit, "active", true)
	if h.run(time.Second); h.troubleText() != "" {
		t.Errorf("after the cure: %q", h.troubleText())
	}
}

func TestRuleThatCannotActStillAlerts(t *testing.T) {
	for rule, emits := range map[string]int{redisRule: 1, strings.Replace(redisRule, `, emit("redis-dead", "critical")`, "", 1): 0} {
		rules := []*Rule{compile(t, rule)[0].WithoutStepsAbove(ClassTell, "no consent")}
		h := newRepairHost(t, rules, unitReadings(redisUnit, "failed", true)...)
		h.run(time.Second)
		if got := h.troubleText(); !strings.HasPrefix(got, "blocked ") || !strings.HasSuffix(got, ": no consent") || !h.reported(ReasonIncapable) {
			t.Errorf("the trouble is %q, and the outcomes are %v", got, h.outcomes)
		}

		h.run(time.Hour)
		if len(h.acts) != emits || slices.ContainsFunc(h.acts, func(a PermittedAction) bool { return a.Do.Op != "" || len(a.Tell) != 1 }) {
			t.Errorf("the actions are %v, want %d emits", h.acts, emits)
		}
	}
}

func TestRolledBackRuleLosesOnlyItsMeshWideActions(t *testing.T) {
	rule := compile(t, `reflex "r" {
  scope    = "copy:web"
  when     = "!app.ready"
  act      = [signal("web", "SIGHUP"), emit("moving"), evict(), emit("stuck", "critical")]
  limit    = "9/1h"
  cooldown = "1m"
}`)[0].WithoutStepsAbove(ClassA, "taken back")

	var steps []string
	for _, step := range rule.Rungs {
		steps = append(steps, step.text)
	}
	if want := []string{`signal("web")`, `emit("moving") + emit("stuck")`}; !slices.Equal(steps, want) {
		t.Errorf("the steps are %q, want %q", steps, want)
	}
}

func TestRuleReportsAConditionThatEndedWhileOtherHostsActedFirst(t *testing.T) {
	h := newRepairHost(t, compile(t, redisRule), unitReadings(redisUnit, "failed", true)...)
	h.inputs = SafeguardInputs{Repair: true, SameRule: 3, Others: []PeerActionProgress{{Host: "h2", Phase: PhaseTrying}}}
	h.run(30 * time.Second)

	h.facts = unitReadings(redisUnit, "active", true)
	if h.run(time.Second); len(h.acts) > 0 || !h.reported(ReasonTurnMissed) {
		t.Errorf("actions %v, outcomes %v", h.acts, h.outcomes)
	}
}

func TestNestedActionListIsOneEscalationStep(t *testing.T) {
	h := newRepairHost(t, compile(t, `reflex "r" {
  scope        = "unit:redis.service"
  when         = "unit.state == 'failed'"
  act          = [[run("/bin/dump"), restart(), restart("unit:absent.service"), emit("restarted")], emit("dead", "critical")]
  local_repair = true
}`), slices.Concat(unitReadings(redisUnit, "failed", true), unitReadings(Target{ScopeUnit, "absent.service"}, "", false))...)
	h.run(3 * time.Second)

	if len(h.acts) != 1 || len(h.acts[0].Tell) != 1 || h.acts[0].Class != ClassB {
		t.Fatalf("the actions are %+v", h.acts)
	}
	var got []string
	for _, a := range h.acts[0].Sequence {
		got = append(got, a.Do.Op+" "+a.On.Name)
	}
	if want := []string{"run redis.service", "restart redis.service"}; !slices.Equal(got, want) {
		t.Errorf("the sequence is %q, want %q", got, want)
	}
}

func TestRuleReadsSeveralSensesByName(t *testing.T) {
	h := newRepairHost(t, compile(t, `reflex "r" {
  scope        = "unit:redis.service"
  when         = "unit.state == 'active' && sense.5xx-rate.value == 44 && !sense.ping.ok && sense.ping.text.contains('sense.no.ok')"
  act          = [restart()]
  local_repair = true
}`))
	for _, c := range []struct {
		rate float64
		ping bool
		acts int
	}{{44, true, 0}, {43, false, 0}, {44, false, 1}} {
		h.facts = append(unitReadings(redisUnit, "active", true),
			senseReading(SenseValue, "5xx-rate", Float(c.rate)), senseReading(SenseOK, "5xx-rate", Bool(true)),
			senseReading(SenseValue, "ping", Float(44)), senseReading(SenseOK, "ping", Bool(c.ping)), senseReading(SenseText, "ping", Text("sense.no.ok")))
		if h.run(5 * time.Second); len(h.acts) != c.acts {
			t.Fatalf("%+v: %d actions", c, len(h.acts))
		}
	}

	var names []string
	for _, f := range h.acts[0].Facts {
		names = append(names, VariableName(f.Var, f.Target, redisUnit))
	}
	if want := []string{"unit.state", "sense.5xx-rate.value", "sense.ping.text", "sense.ping.ok"}; !slices.Equal(names, want) {
		t.Errorf("the facts are %q, want %q", names, want)
	}
}

func TestRuleActsOnceAfterABurstOfFileChangesHasEnded(t *testing.T) {
	h := newRepairHost(t, compile(t, `reflex "deployed" {
  when = "sense.code.count > 0"
  for  = "3s"
  act  = [restart("web")]
}`))
	for changes := range int64(30) {
		h.facts = []Reading{senseReading(SenseCount, "code", Int(changes+1))}
		h.run(200 * time.Millisecond)
	}
	if h.run(2500 * time.Millisecond); len(h.acts) > 0 {
		t.Fatal("the rule has acted before the files had settled")
	}
	if h.run(time.Minute); len(h.acts) != 1 {
		t.Errorf("%d actions for one deploy", len(h.acts))
	}
}

func TestRuleOnZeroLogLinesPerMinuteWaitsAFullMinute(t *testing.T) {
	h := newRepairHost(t, compile(t, `reflex "silent" {
  when = "sense.log.count_1m == 0"
  act  = [emit("silent", "critical")]
}`), senseReading(SenseCount, "log", Int(0)))
	if h.run(59 * time.Second); len(h.outcomes) > 0 {
		t.Fatalf("within the first minute: %v", h.outcomes)
	}
	if h.run(2 * time.Second); len(h.acts) != 1 {
		t.Errorf("%d actions after a silent minute", len(h.acts))
	}
}

func TestFailureCountAlertSurvivesAnAgentRestart(t *testing.T) {
	rules := compile(t, `reflex "loop" {
  scope = "unit:redis.service"
  when  = "unit.failures_10m >= 3"
  act   = [emit("loop", "critical")]
}`)
	h := newRepairHost(t, rules, Reading{Var: UnitFailures, Target: redisUnit, Value: Int(3)})
	if h.run(time.Second); h.troubles() != "emitted critical" {
		t.Fatalf("three failures within the first minutes: %q", h.troubles())
	}

	state, err := h.e.Snapshot()
	if err != nil {
		t.Fatal(err)
	}
	h.e = NewEngine(Config{Boot: "1"})
	if err := h.e.Restore(h.now, state, nil); err != nil {
		t.Fatal(err)
	}
	h.e.SetRules(h.now, rules)
	h.facts[0].Value = Int(0)

	if h.run(9 * time.Minute); h.troubles() != "emitted critical" {
		t.Errorf("after the restart: %q", h.troubles())
	}
	if h.run(2 * time.Minute); h.troubles() != "" {
		t.Errorf("after ten quiet minutes: %q", h.troubles())
	}
}

func TestDryRunChangesNothing(t *testing.T) {
	h := newRepairHost(t, nil, append(unitReadings(redisUnit, "active", true), senseReading(SenseOK, "ping", Bool(true)))...)
	h.run(time.Second)
	before, _ := h.e.Snapshot()

	rule := compile(t, strings.Replace(redisRule, "unit.state != 'active'", "unit.state == 'active' && !sense.ping.ok", 1))[0]
	got := h.e.Try(h.now, rule, at([]Reading{senseReading(SenseOK, "ping", Bool(false))}, h.now), nil)
	if len(got) != 1 || got[0].Truth != "true" || got[0].Target != redisUnit {
		t.Errorf("the trial gives %+v", got)
	}

	after, _ := h.e.Snapshot()
	if string(before) != string(after) || h.e.VariableValues(h.now, SenseOK)[0].Value != Bool(true) || len(h.e.TakeOutcomes()) > 0 {
		t.Errorf("the trial has changed the engine: %s", after)
	}
}

func TestRuleReportIncludesTheMeasuredValue(t *testing.T) {
	failed := []Reading{senseReading(SenseOK, "s", Bool(false)), senseReading(SenseStatus, "s", Int(7)), senseReading(SenseError, "s", Text("refused"))}
	misspelt := []Reading{senseReading(SenseError, "s", Text("no crul"))}
	noFile := []Reading{senseReading(SenseCount, "s", Int(0)), senseReading(SenseExists, "s", Bool(false))}
	tooMany := []Reading{senseReading(SenseCount, "s", Int(0)), senseReading(SenseExists, "s", Bool(true)), senseReading(SenseError, "s", Text("too many"))}

	for _, c := range []struct {
		scope, when string
		sense       []Reading
		want        string
	}{
		{"host", "!sense.s.ok", failed, "emitted critical: !sense.s.ok; sense s ended with status 7: refused"},
		{"host", "!sense.s.ok", misspelt, "unable : a command gives no answer; sense s: no crul"},
		{"unit:redis.service", "!sense.s.ok", misspelt, "blind : a command gives no answer; sense s: no crul"},
		{"sense:s", "sense.count_1m == 0", noFile, "unable : no file of sense s exists"},
		{"sense:s", "sense.count > 0", noFile, ""},
		{"sense:s", "sense.count > 0", tooMany, "blind : some files are not watched; sense s: too many"},
	} {
		rules := compile(t, fmt.Sprintf("reflex \"r\" {\nscope = %q\nwhen = %q\nact = [emit(\"e\", \"critical\")]\n}", c.scope, c.when))
		h := newRepairHost(t, rules, append(unitReadings(redisUnit, "active", true), c.sense...)...)
		if h.run(90 * time.Second); h.troubleText() != c.want {
			t.Errorf("%s, %s: %q, want %q", c.scope, c.when, h.troubleText(), c.want)
		}
	}
}
