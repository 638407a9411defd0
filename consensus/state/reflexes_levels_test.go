package state

import (
	"encoding/json"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/intent"
)

func TestAgentAtTheFloorFindsOnlyTheRulesThatItUnderstands(t *testing.T) {
	known := intent.Reflex{Name: "known", When: "sense.conf.count > 0 && host.name != 'sense.log.count'"}
	rules := []intent.Reflex{
		{Name: "newer-quota", ForChecks: "5/10"}, {Name: "newer-every", Every: intent.Second}, {Name: "newer-once", Once: true}, known,
		{Name: "newer-when", When: "sense.log.count > 0"}, {Name: "newer-clear", Clear: "sense.log.exists"}, {Name: "newer-scope", Scope: "sense:log"},
	}
	build := func(senses []intent.Sense, rules []intent.Reflex, former *intent.Reflex) HostAssignments {
		return HostAssignments{
			Senses: senses, Reflexes: rules, Stages: []RuleStage{{Rule: "known", Former: former}, {Rule: "web/known", Former: &known}},
			Assignments: []Assignment{{Spec: intent.App{Name: "db"}}, {Spec: intent.App{Name: "web", Reflexes: rules}}},
		}
	}
	senses := []intent.Sense{{Name: "conf", Files: []string{"/conf"}}, {Name: "log", Files: []string{"/log"}, Match: "newer"}}
	all, older := build(senses, rules, &rules[0]), build(senses[:1], []intent.Reflex{known}, nil)
	before, _ := json.Marshal(all)

	var received HostAssignments
	sent, _ := json.Marshal(all.HideNewerRules())
	if err := json.Unmarshal(sent, &received); err != nil {
		t.Fatal(err)
	}
	if after, _ := json.Marshal(all); string(after) != string(before) {
		t.Errorf("the original has changed: %s", after)
	}
	if got := received.RevealNewerRules(); !sameEncoding(got, all) {
		t.Errorf("an agent of this release reads %+v", got)
	}

	received.NewerRules.Level++
	if got := received.RevealNewerRules(); !sameEncoding(got, older) {
		t.Errorf("an agent below the sender's level reads %+v", got)
	}
	if got := older.HideNewerRules(); !reflect.DeepEqual(got, older) {
		t.Errorf("assignments without newer rules have become %+v", got)
	}
}

func TestAppWithANewerRuleRunsOnAnOlderHost(t *testing.T) {
	app := intent.App{Reflexes: []intent.Reflex{{ForChecks: "5/10", Every: intent.Second, Once: true}}}
	if feature := (HostObs{LevelsBehind: 1}).UnknownFeature(app); feature != "" {
		t.Errorf("the host gets no copy, because of %s", feature)
	}
	if feature := NewRuleFilter(MinLevel, nil).UnknownFeature(app.Reflexes[0]); !strings.Contains(feature, "for_checks") {
		t.Errorf("the host lacks %q", feature)
	}
}

// A voter hides the newer rules for each host after each change of a rule.
func BenchmarkHideNewerRules(b *testing.B) {
	rule := intent.Reflex{Name: "a", When: "sense.page.ok && unit.state == 'failed'", Act: []intent.Action{{Op: "restart"}}}
	assigned := HostAssignments{Reflexes: slices.Repeat([]intent.Reflex{rule}, 100), Senses: []intent.Sense{{Name: "log", Match: "a"}}}
	for b.Loop() {
		assigned.HideNewerRules()
	}
}
