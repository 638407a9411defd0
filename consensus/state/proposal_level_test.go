package state_test

import (
	"errors"
	"testing"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
)

// A form needs its level wherever a command carries it, and leaves no mark that a voter of the last release cannot decode.
func TestNewFormOfADeclarationRequiresItsLevel(t *testing.T) {
	for _, job := range []bool{false, true} {
		app := intent.App{Name: "migrate", Once: job, Restart: intent.Restart{Never: true}}
		put := New().FillInComputedFields(Command{PutIntents: &PutIntents{Intents: intent.Intents{Apps: []intent.App{app}}}})
		if put.PutIntents.RunsOnce {
			t.Error("the command has a flag")
		}
		for _, c := range []Command{put, {Batch: &Batch{Commands: []Command{put}}}, {Restore: &Restore{Apps: []App{{Spec: app}}}}} {
			below, tooNew := errors.AsType[*FeatureTooNewError](ThisRelease().CheckCommand(c, MinLevel))
			if tooNew == job || tooNew && (below.Needs != WriterLevel || below.Feature != "restart.limit = 0 without a job") {
				t.Errorf("job = %t, at the floor: %v", job, below)
			}
			if err := ThisRelease().CheckCommand(c, WriterLevel); err != nil {
				t.Error(err)
			}
		}
	}
}

func TestErrorRateWithoutALimitRequiresItsLevel(t *testing.T) {
	for rate, refused := range map[float64]bool{0: false, 0.99: false, 1: true} {
		app := intent.App{Name: "web", Update: intent.Update{MaxErrorRate: rate}}
		if err := ThisRelease().CheckCommand(Command{PutIntents: &PutIntents{Intents: intent.Intents{Apps: []intent.App{app}}}}, MinLevel); (err != nil) != refused {
			t.Errorf("max_error_rate %v at the floor: %v", rate, err)
		}
	}
}

func TestAmbiguousCronDayFieldsAreRewritten(t *testing.T) {
	in := intent.Intents{Apps: []intent.App{{Schedule: "0 0 */2 * MON"}}}
	if got := DisambiguateCronDays(in).Apps[0].Schedule; got != "0 0 */2 * &MON" {
		t.Errorf("the schedule is %s", got)
	}
}

func TestNewVariablesAndPatternsOfUnitsRequireTheirLevel(t *testing.T) {
	restart := []intent.Action{{Op: "restart"}}
	for _, c := range []struct {
		reflex  intent.Reflex
		refused bool
	}{
		{intent.Reflex{Scope: "unit:a.service", When: "unit.state == 'unit.uptime_seconds'", Act: restart}, false},
		{intent.Reflex{Scope: "unit:a.service", When: "unit.mem_bytes > 2GiB && unit.uptime_seconds > 60", Act: restart}, true},
		{intent.Reflex{Scope: "unit:a.service", When: "unit.state == 'failed'", Clear: "unit.uptime_seconds > 60", Act: restart}, true},
		{intent.Reflex{Scope: "unit:a.service", When: "unit.auto_restarts > 0", Act: restart}, true},
		{intent.Reflex{Scope: "unit:a.service", When: "unit.restarts_10m > 2", Act: restart}, true},
		{intent.Reflex{Scope: "unit:a.service", When: "unit.state == 'failed'", Act: []intent.Action{{Op: "mute"}}}, true},
		{intent.Reflex{Scope: "unit:a*", When: "unit.state == 'failed'", Act: restart}, true},
		{intent.Reflex{Scope: "unit:a*", When: "unit.state == 'failed'", Act: []intent.Action{{Op: "restart", Target: "web"}}}, false},
	} {
		put := Command{PutIntents: &PutIntents{Intents: intent.Intents{Reflexes: []intent.Reflex{c.reflex}}}}
		if err := ThisRelease().CheckCommand(put, MinLevel); (err != nil) != c.refused {
			t.Errorf("%+v at the floor: %v", c.reflex, err)
		}
	}
}
