package reflexes

import (
	"testing"
	"time"
)

const stagedRule = `reflex "flee" {
  when     = "host.memory.available_ratio < 0.05"
  act      = [restart("cache"), drain_self()]
  cooldown = "5s"
  limit    = "999/10m"
}`

// A rule that is not in force on this host takes its local actions, only reports the
// others, and requests no token. When it comes into force it is reset. The caller's
// Authority can still block it at the moment of the action.
func TestRuleNotYetRolledOutTakesOnlyLocalActions(t *testing.T) {
	rule := compile(t, stagedRule)[0]
	e := NewEngine(Config{Boot: "b"})
	dry := RuleRolloutState{ID: 7, Why: "stage 1 of 3"}
	e.SetRules(0, []*Rule{rule.WithRolloutState(dry)})
	now := Uptime(0)
	type tally struct{ acts, fled, dry int }
	live := func(d time.Duration, a SafeguardInputs) (n tally) {
		a.Permitted = true
		for end := now + d; now < end; now += time.Second {
			firings, _ := e.Step(now, []Reading{{Var: HostMemAvail, Target: Host(), Value: Float(0.01), At: now}})
			for _, f := range firings {
				if f.Stage != 7 {
					t.Errorf("fired for stage %d", f.Stage)
				}
				if act, ok := e.Permit(now, f, a); ok {
					n.acts++
					if act.Do.Op == "drain_self" {
						n.fled++
					}
					e.Done(now, act.ID, true, "")
				}
			}
			for _, o := range e.TakeOutcomes() {
				if o.Kind == Observed && o.Reason == ReasonStaged && o.Stage == 7 && o.Detail != "" {
					n.dry++
				}
			}
		}
		return n
	}
	if n := live(2*time.Minute, SafeguardInputs{}); n.acts == 0 || n.fled > 0 || n.dry == 0 || n.dry > 3 {
		t.Errorf("where it is not in force: %+v", n)
	}
	whole := dry
	whole.Whole = true
	e.SetRules(now, []*Rule{rule.WithRolloutState(whole)})
	if n := live(2*time.Minute, SafeguardInputs{}); n.acts > 0 || n.dry == 0 || n.dry > 3 {
		t.Errorf("beside another version: %+v", n)
	}
	e.SetRules(now, []*Rule{rule.WithRolloutState(RuleRolloutState{ID: 7})})
	if n := live(time.Minute, SafeguardInputs{Staged: "taken back a moment ago"}); n.fled > 0 || n.dry == 0 {
		t.Errorf("where it is taken back at the moment of the act: %+v", n)
	}
	if n := live(2*time.Minute, SafeguardInputs{}); n.fled == 0 || n.dry > 0 {
		t.Errorf("where it is in force: %+v", n)
	}
}
