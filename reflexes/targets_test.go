package reflexes

import (
	"fmt"
	"slices"
	"testing"
	"time"
)

// unitFacts returns the facts of a unit. State "" means that the unit is gone.
func unitFacts(name, state string, at Uptime) []Reading {
	t := Target{ScopeUnit, name}
	if state == "" {
		return []Reading{{Var: UnitState, Target: t, At: at}, {Var: UnitFailures, Target: t, At: at}}
	}
	return []Reading{{Var: UnitState, Target: t, Value: Text(state), At: at}, {Var: UnitFailures, Target: t, Value: Int(0), At: at}}
}

const unitRules = `reflex "stuck" {
  scope = "unit:*"
  when  = "unit.state == 'failed'"
  act   = [emit("stuck")]
}
reflex "nginx" {
  scope = "unit:nginx.service"
  when  = "unit.state == 'failed'"
  act   = [emit("nginx")]
}
`

// A new target gets its rules, however many targets have come and gone before.
func TestRemovedTargetsAreForgotten(t *testing.T) {
	h := newHost(t, "1", compile(t, unitRules+reviveRule))
	for i := range 2 * maxTargets {
		name := fmt.Sprintf("session-%d.scope", i)
		h.now += 10 * time.Millisecond
		h.e.Step(h.now, unitFacts(name, "active", h.now))
		h.e.Step(h.now, unitFacts(name, "", h.now))
	}
	if n := len(h.e.rules.instances); n != 0 {
		t.Errorf("%d rules stand about units that are gone", n)
	}
	firings, _ := h.e.Step(h.now, Exit{Copy: "web/1", Count: 1, At: h.now}.AppendReadings(nil))
	if len(firings) != 1 {
		t.Errorf("%d firings for a copy that came late", len(firings))
	}
}

// A removed target that a rule names or still handles is kept only while there is room.
func TestRuleEngineForgetsRemovedUnitsWhenItsTableIsFull(t *testing.T) {
	h := newHost(t, "1", compile(t, unitRules+reviveRule))
	h.e.Step(h.now, unitFacts("nginx.service", "active", h.now))
	h.e.Step(h.now, unitFacts("nginx.service", "", h.now))
	if len(h.e.Explain(h.now, "nginx")) != 1 {
		t.Error("a rule does not know the unit that it names")
	}
	for i := range maxTargets {
		name := fmt.Sprintf("session-%d.scope", i)
		h.now += 10 * time.Millisecond
		h.e.Step(h.now, unitFacts(name, "failed", h.now))
		h.e.Step(h.now, unitFacts(name, "", h.now))
		h.e.TakeOutcomes()
	}
	if firings, _ := h.e.Step(h.now, Exit{Copy: "web/1", Count: 1, At: h.now}.AppendReadings(nil)); len(firings) == 0 || firings[0].Rule != "revive" {
		t.Errorf("a copy that came late: %v", firings)
	}
}

// When the target table is full, a rule that cannot run emits an outcome.
func TestRuleReportsThatItCannotRunWhenTooManyTargetsAreTracked(t *testing.T) {
	h := newHost(t, "1", compile(t, reviveRule))
	for i := range maxTargets + 9 {
		h.e.Step(h.now, unitFacts(fmt.Sprintf("session-%d.scope", i), "active", h.now))
	}
	for n := range int64(3) {
		h.e.Step(h.now, Exit{Copy: "web/1", Count: n + 1, At: h.now}.AppendReadings(nil))
	}
	told := h.e.TakeOutcomes()
	if len(told) != 1 || told[0].Rule != "revive" || told[0].Reason != ReasonIncapable || told[0].Target != CopyTarget("web/1") {
		t.Errorf("told %+v", told)
	}
}

// Late facts about a forgotten copy do not bring its rules back.
func TestLateReadingsDoNotReviveTheRulesOfARemovedCopy(t *testing.T) {
	h := newHost(t, "1", compile(t, reviveRule))
	web := CopyTarget("web/1")
	h.e.Step(1, []Reading{{Var: AppReady, Target: web, Value: Bool(true), At: 1}})
	h.e.Forget(2, web)
	h.e.Step(3, []Reading{{Var: AppReady, Target: web, At: 2}, {Var: ExitCount, Target: web, At: 2}})
	if x := h.e.Explain(4, ""); len(x) != 0 {
		t.Errorf("a copy that has gone is there: %+v", x)
	}
	// Another sense emits a late value and then withdraws it.
	h.e.Step(5, []Reading{{Var: AppMemBytes, Target: web, Value: Int(1), At: 4}})
	h.e.Step(6, []Reading{{Var: AppMemBytes, Target: web, At: 5}})
	if x := h.e.Explain(7, ""); len(x) != 0 {
		t.Errorf("a copy that has gone came back: %+v", x)
	}
}

// A brief failure of a sense does not reset the back-off.
func TestBackoffSurvivesASenseFailure(t *testing.T) {
	h := newHost(t, "1", compile(t, railRules))
	app := Target{ScopeApp, "web"}
	h.e.Step(0, []Reading{{Var: AppReadyRatio, Target: app, Value: Float(0.5)}})
	if got := h.holds("shed", SafeguardInputs{}); got != ReasonNone {
		t.Fatalf("held: %s", got)
	}
	h.e.Done(h.now, 1, true, "")
	h.e.Step(h.now, []Reading{{Var: AppReadyRatio, Target: app, At: h.now}})
	if ts := h.e.targets.states[app]; ts == nil || ts.streak != 1 {
		t.Errorf("what was done to the app is forgotten: %+v", ts)
	}
}

// Only a sense can show that a host has a link or a disk, and a sense runs only for a rule that needs one of its variables.
func TestRuleNeedsAVariableOfItsScopeEvenIfItsConditionReadsNone(t *testing.T) {
	for _, scope := range []string{"link:eth0", "disk:/var", "unit:db.service", "unit:db-*", "peer:*", "sense:ping"} {
		r := compile(t, rule("!leader.known", `emit("x")`, fmt.Sprintf("scope = %q", scope)))[0]
		if !slices.ContainsFunc(r.Reads(), func(id VarID) bool { return id.Info().Scope == r.Scope }) {
			t.Errorf("a rule about %s needs only %v, so it finds no target", scope, r.Reads())
		}
	}
}
