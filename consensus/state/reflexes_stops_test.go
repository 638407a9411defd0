package state_test

import (
	"testing"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

func TestStopByARuleLastsUntilAUserDecides(t *testing.T) {
	first := 0
	for name, tc := range map[string]struct {
		command Command
		stopped bool
	}{
		"start":               {command: Command{SetRunning: &SetRunning{App: "bot"}}},
		"start of the copy":   {command: Command{SetRunning: &SetRunning{App: "bot", N: &first}}},
		"restart":             {command: Command{RestartApp: &RestartApp{App: "bot"}}},
		"restart of the copy": {command: Command{RestartApp: &RestartApp{App: "bot", N: &first}}},
		"stop":                {command: Command{SetRunning: &SetRunning{App: "bot", Stopped: true}}, stopped: true},
	} {
		t.Run(name, func(t *testing.T) {
			w := NewWorld(t)
			w.Enrol("h1")
			w.Put(NewApp("bot", 1))
			app, _ := w.State.App("bot")
			w.Must(Command{Place: &UpdatePlacements{Put: []Placement{{App: "bot", Host: "h1", Version: app.Version, Ports: map[string]int{"http": 20000}}}}})
			assigned := func() Assignment { return w.State.AssignmentsOf("h1").Assignments[0] }
			generation := assigned().Placement.Generation

			w.Must(Command{RuleStop: &RecordRuleStop{App: "bot", Generation: generation, Rule: "config"}})
			if a := assigned(); !a.Placement.Stopped || a.StoppedBy != "config" || a.Placement.Generation != generation {
				t.Fatalf("after the stop: %+v, by %q", a.Placement, a.StoppedBy)
			}

			w.Must(tc.command)
			w.Must(Command{RuleStop: &RecordRuleStop{App: "bot", Generation: generation, Rule: "config"}}) // from an outdated report
			if a := assigned(); a.Placement.Stopped != tc.stopped || a.StoppedBy != "" || a.Placement.Generation == generation {
				t.Errorf("after the user's command: %+v, by %q", a.Placement, a.StoppedBy)
			}
		})
	}
}
