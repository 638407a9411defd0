package reflexes

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

const railRules = `app "web" {
  run { command = ["web"] }
  reflex "fat" {
    when  = "app.mem_ratio > 0.9"
    act   = [restart()]
    limit = "100/10m"
  }
}
reflex "shed" {
  when = "host.memory.available_ratio < 0.05"
  act  = [restart("web")]
}
reflex "flee" {
  when     = "host.memory.available_ratio < 0.05"
  act      = [drain_self()]
  cooldown = "1m"
  limit    = "3/1h"
}`

var web0 = CopyTarget("web/0")

// holds makes a rule's condition true for a few seconds. It returns the reason that blocks
// the action, or ReasonNone if the rule acts.
func (h *hostUnderTest) holds(rule string, a SafeguardInputs) (why Reason) {
	h.facts = memory(0.01)
	if rule == "fat" {
		h.facts = []Reading{{Var: AppMemRatio, Target: web0, Value: Float(0.95)}}
	}
	for range 4 {
		h.now += time.Second
		firings, _ := h.e.Step(h.now, at(h.facts, h.now))
		for _, f := range firings {
			if f.Rule != rule {
				continue // nobody asks for its permit
			}
			if _, ok := h.e.Permit(h.now, f, a); ok {
				return ReasonNone
			}
		}
		for _, o := range h.e.TakeOutcomes() {
			if o.Rule == rule && o.Kind == Suppressed {
				why = o.Reason
			}
		}
	}
	return why
}

// The state of the mesh and of this host blocks an action depending on whether it is local
// or mesh-wide.
func TestSafeguardsBlockLocalAndMeshWideActions(t *testing.T) {
	gap := []Reading{{Var: ClockGaps, Target: Host(), Value: Int(1)}}
	for _, c := range []struct {
		what, rule string
		facts      []Reading
		a          SafeguardInputs
		want       Reason
	}{
		{"nothing", "fat", nil, SafeguardInputs{}, ReasonNone},
		{"nothing", "flee", nil, SafeguardInputs{}, ReasonNone},
		{"a pause of this host", "flee", gap, SafeguardInputs{}, ReasonDoubt},
		{"a pause of this host", "fat", gap, SafeguardInputs{}, ReasonNone},
		{"two hosts with the same rule", "fat", nil, SafeguardInputs{SameRule: 2}, ReasonNone},
		{"three, of which this one is first", "fat", nil, SafeguardInputs{SameRule: 3, Others: []PeerActionProgress{{"h2", PhaseWaiting, false}}}, ReasonNone},
		{"three, of which another is first", "fat", nil, SafeguardInputs{SameRule: 3, Others: []PeerActionProgress{{"h2", PhaseWaiting, true}}}, ReasonTurn},
		{"three, and no help", "fat", nil, SafeguardInputs{SameRule: 3, Others: []PeerActionProgress{{"h2", PhaseFailed, true}}}, ReasonCorrelated},
		{"three, and no help", "flee", nil, SafeguardInputs{SameRule: 3, Others: []PeerActionProgress{{"h2", PhaseFailed, true}}}, ReasonCorrelated},
		{"too few ready copies", "fat", nil, SafeguardInputs{Scarce: true}, ReasonDisruption},
		{"a shut gate", "flee", nil, SafeguardInputs{GateShut: true}, ReasonGate},
		{"a shut gate", "fat", nil, SafeguardInputs{GateShut: true}, ReasonNone},
	} {
		h := newHost(t, "1", compile(t, railRules))
		h.e.Step(0, c.facts)
		c.a.Permitted = true
		if got := h.holds(c.rule, c.a); got != c.want {
			t.Errorf("%s holds %s: %q, want %q", c.what, c.rule, got, c.want)
		}
	}
}

func TestActionsAreSuspendedForAMinuteAfterAHostPause(t *testing.T) {
	h := newHost(t, "1", compile(t, railRules))
	h.e.Step(0, []Reading{{Var: ClockGaps, Target: Host(), Value: Int(1)}})
	if until := h.e.DistrustsPeersUntil(); until != time.Minute {
		t.Errorf("it lasts for %v", until)
	}
}

// A mute covers its target and the target's parts, and expires.
func TestMutingRulesAppliesToTheNamedRuleOrAppAndExpires(t *testing.T) {
	web := Target{ScopeApp, "web"}
	for _, c := range []struct {
		what, rule string
		muted      string // the rule
		on         Target
		held       bool
	}{
		{"the rule", "fat", "fat", Target{}, true},
		{"another rule", "fat", "shed", Target{}, false},
		{"the copy", "fat", "", web0, true},
		{"another copy", "fat", "", CopyTarget("web/1"), false},
		{"the app of the copy", "fat", "", web, true},
		{"everything", "fat", "", Host(), true},
		{"the app", "shed", "", web, true},
		{"a copy of the app", "shed", "", web0, true},
		{"a copy of another", "shed", "", CopyTarget("db/0"), false},
	} {
		for deploying, want := range map[bool]Reason{false: ReasonMuted, true: ReasonDeploying} {
			h := newHost(t, "1", compile(t, railRules))
			h.e.Mute(0, c.muted, c.on, 10*time.Second, deploying)
			if !c.held {
				want = ReasonNone
			}
			if got := h.holds(c.rule, SafeguardInputs{}); got != want {
				t.Errorf("a mute of %s holds %s: %q, want %q", c.what, c.rule, got, want)
			}
			h.now = 10 * time.Second
			if got := h.holds(c.rule, SafeguardInputs{}); c.held && got != ReasonNone {
				t.Errorf("a mute of %s that is over holds %s: %q", c.what, c.rule, got)
			}
		}
	}
}

// A host limits the disruptive actions of all rules together. An exited copy is still
// restarted.
func TestHostLimitsActionsOfAllRules(t *testing.T) {
	h := newHost(t, "1", compile(t, railRules+"\n"+strings.ReplaceAll(reviveRule, "web", "db")))
	for n := range hostLimit.N + 5 {
		h.facts = append(h.facts, Reading{Var: AppMemRatio, Target: CopyTarget(fmt.Sprint("web/", n)), Value: Float(0.95)})
	}
	if acts := h.pass(30 * time.Second); len(acts) != hostLimit.N {
		t.Errorf("%d acts", len(acts))
	}
	told := map[Reason]int{}
	for _, o := range h.e.TakeOutcomes() {
		told[o.Reason]++
	}
	if told[ReasonHostLimit] != 5 {
		t.Errorf("told %v", told)
	}
	h.facts = []Reading{{Var: ExitCount, Target: CopyTarget("db/0"), Value: Int(1)}}
	if acts := h.pass(time.Second); len(acts) != 1 {
		t.Error("a copy that has ended stays down for it")
	}
}

// Actions on an app and on its copies exclude each other: each waits until the other has
// ended and has had its effect.
func TestAppAndCopyActionsExcludeEachOther(t *testing.T) {
	for first, then := range map[string]string{"fat": "shed", "shed": "fat"} {
		h := newHost(t, "1", compile(t, railRules))
		h.e.Step(0, []Reading{{Var: AppRunning, Target: web0, Value: Bool(true)}})
		if got := h.holds(first, SafeguardInputs{}); got != ReasonNone {
			t.Fatalf("%s: %q", first, got)
		}
		if got := h.holds(then, SafeguardInputs{}); got != ReasonBusy {
			t.Errorf("%s during %s: %q", then, first, got)
		}
		h.e.Done(h.now, 1, true, "")
		if got := h.holds(then, SafeguardInputs{}); got != ReasonSettling {
			t.Errorf("%s after %s: %q", then, first, got)
		}
		if got := h.holds(then, SafeguardInputs{}); got != ReasonNone {
			t.Errorf("%s later: %q", then, got)
		}
	}
}

// The back-off of an app's only copy blocks an action on the app. The back-off of one of
// several copies does not, so that one crashing copy cannot block help for the others.
func TestBackoffOfACopyBlocksActionsOnItsAppOnlyIfItIsTheSoleCopy(t *testing.T) {
	h := newHost(t, "1", compile(t, railRules))
	h.e.Step(0, []Reading{{Var: AppRunning, Target: web0, Value: Bool(true)}})
	h.e.targets.state(web0).nextAllowed = time.Hour
	if got := h.holds("shed", SafeguardInputs{}); got != ReasonBackoff {
		t.Errorf("%q", got)
	}
	h.e.Step(h.now, []Reading{{Var: AppRunning, Target: CopyTarget("web/1"), Value: Bool(true), At: h.now}})
	h.now = 2 * time.Hour
	h.e.targets.state(web0).nextAllowed = 3 * time.Hour
	if got := h.holds("shed", SafeguardInputs{}); got != ReasonNone {
		t.Errorf("beside another copy: %q", got)
	}
}
