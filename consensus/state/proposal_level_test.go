package state_test

import (
	"errors"
	"testing"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
)

func TestNewSyntaxRequiresUpgradedVoters(t *testing.T) {
	for _, c := range []struct {
		app intent.App
		new bool
	}{
		{intent.App{Run: intent.Run{Env: map[string]string{"A": "$${copy.n}"}}}, false},
		{intent.App{Run: intent.Run{Env: map[string]string{"A": intent.Literal("${A}")}}}, true},
		{intent.App{Schedule: "TZ=UTC 0 */24 ? * SUN-SAT"}, false},
		{intent.App{Schedule: "0 0 * * MON,SAT-SUN"}, true},
		{intent.App{Schedule: "0 0 1 * &MON"}, true},
		{intent.App{Schedule: "TZ=UTC\t@daily"}, true},
		{intent.App{Place: intent.Place{Require: []string{"labels == 'a'"}}}, false},
		{intent.App{Place: intent.Place{Prefer: []string{"labels['a-b'] == 'a'"}}}, true},
	} {
		put := New().FillInComputedFields(Command{PutIntents: &PutIntents{Intents: intent.Intents{Apps: []intent.App{c.app}}}})
		if err := ThisRelease().CheckCommand(put, 3); errors.As(err, new(*FeatureTooNewError)) != c.new {
			t.Errorf("%+v at level 3: %v", c.app, err)
		}
		if err := ThisRelease().CheckCommand(put, 4); err != nil {
			t.Errorf("%+v at level 4: %v", c.app, err)
		}
	}
}

func TestNewRuleSyntaxRequiresUpgradedVoters(t *testing.T) {
	for _, c := range []struct {
		reflex intent.Reflex
		new    bool
	}{
		{intent.Reflex{When: "app.mem_bytes > 2147483648"}, false},
		{intent.Reflex{When: "sense.value == '2GiB of requests'"}, false},
		{intent.Reflex{When: "app.mem_bytes > 2GiB"}, true},
		{intent.Reflex{When: "!app.ready", Clear: "app.mem_bytes < 1 gb"}, true},
		{intent.Reflex{When: "requests.failed_1m > 5"}, true},
		{intent.Reflex{Act: []intent.Action{{Op: "restart", Target: "unit:a.service"}}}, true},
	} {
		reflexes := []intent.Reflex{c.reflex}
		for _, in := range []intent.Intents{{Reflexes: reflexes}, {Apps: []intent.App{{Reflexes: reflexes}}}} {
			put := New().FillInComputedFields(Command{PutIntents: &PutIntents{Intents: in}})
			if err := ThisRelease().CheckCommand(put, RepairLevel-1); errors.As(err, new(*FeatureTooNewError)) != c.new {
				t.Errorf("%+v below its level: %v", c.reflex, err)
			}
			if err := ThisRelease().CheckCommand(put, RepairLevel); err != nil {
				t.Errorf("%+v: %v", c.reflex, err)
			}
		}
	}
}

func TestAmbiguousCronDayFieldsAreRewrittenOnceTheMeshIsUpgraded(t *testing.T) {
	in := intent.Intents{Apps: []intent.App{{Schedule: "0 0 */2 * MON"}}}
	for level, want := range map[uint]string{3: "0 0 */2 * MON", 4: "0 0 */2 * &MON"} {
		w := newWorld(t)
		w.Must(Command{SetLevel: &RaiseFeatureLevel{Level: level}})
		if got := w.State.DisambiguateCronDays(in).Apps[0].Schedule; got != want {
			t.Errorf("level %d: %s", level, got)
		}
	}
}
