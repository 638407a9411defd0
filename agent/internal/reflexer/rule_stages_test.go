package reflexer

import (
	"testing"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// TestWhichRuleVersionsAHostRunsDuringARuleRollout checks which versions of a staged reflex a host runs. The previous version keeps
// its name, and the new one takes no action beside it.
func TestWhichRuleVersionsAHostRunsDuringARuleRollout(t *testing.T) {
	before := intent.Reflex{Name: "flee", When: "before"}
	d := declaredReflex{app: "web", reflex: intent.Reflex{Name: "flee", When: "now"}}
	stage := func(change func(*state.RuleStage)) []state.RuleStage {
		st := state.RuleStage{Rule: "web/flee", Begun: 7, Why: "stage 1 of 3"}
		change(&st)
		return []state.RuleStage{{Rule: "flee", Begun: 1}, st}
	}
	type shown struct {
		name, when, why string
		id              uint64
		whole           bool
	}
	for _, c := range []struct {
		name   string
		stages []state.RuleStage
		want   []shown
	}{
		{"not staged", nil, []shown{{"web/flee", "now", "", 0, false}}},
		{"in force", stage(func(st *state.RuleStage) { st.InForce = true }), []shown{{"web/flee", "now", "", 7, false}}},
		{"new", stage(func(*state.RuleStage) {}), []shown{{"web/flee", "now", "stage 1 of 3", 7, false}}},
		{"changed", stage(func(st *state.RuleStage) { st.Former = &before }), []shown{
			{"web/flee", "before", "", 0, false}, {"web/flee" + nextVersionSuffix, "now", "stage 1 of 3", 7, true},
		}},
	} {
		got := ruleVersionsToLoad(d, c.stages)
		if len(got) != len(c.want) {
			t.Errorf("%s: %+v", c.name, got)
			continue
		}
		for i, v := range got {
			if s := (shown{v.name, v.reflex.When, v.stage.Why, v.stage.ID, v.stage.Whole}); s != c.want[i] || baseRuleName(v.name) != "web/flee" {
				t.Errorf("%s: %+v, want %+v", c.name, s, c.want[i])
			}
		}
	}
}

// stagedAssignments has one rule on trial.
type stagedAssignments struct{ mesh.Assignments }

func (stagedAssignments) Current() state.HostAssignments {
	return state.HostAssignments{Stages: []state.RuleStage{{Rule: "fix", Begun: 7, InForce: true}}}
}

func TestRuleRolloutIsNotRevertedJustBecauseItsActionReturnsAnError(t *testing.T) {
	for _, c := range []struct {
		outcome   reflexes.Outcome
		takesBack bool
	}{
		{reflexes.Outcome{Kind: reflexes.Finished, Detail: "the job failed"}, false},
		{reflexes.Outcome{Kind: reflexes.Off, Reason: reflexes.ReasonNoEffect}, false},
		{reflexes.Outcome{Kind: reflexes.Exhausted, Reason: reflexes.ReasonLimit}, false},
		{reflexes.Outcome{Kind: reflexes.Off, Reason: reflexes.ReasonNoEffect, OK: true}, true},
		{reflexes.Outcome{Kind: reflexes.Exhausted, Reason: reflexes.ReasonLimit, OK: true}, true},
	} {
		tracker := &stageTracker{assignments: stagedAssignments{}, failures: map[reflexes.Version]string{}, reportNow: make(chan struct{}, 1)}
		c.outcome.Rule, c.outcome.Stage = "fix", 7
		if tracker.recordOutcome(ruleOutcome{Outcome: c.outcome}); (len(tracker.failures) > 0) != c.takesBack {
			t.Errorf("%+v: the failures are %v", c.outcome, tracker.failures)
		}
	}
}
