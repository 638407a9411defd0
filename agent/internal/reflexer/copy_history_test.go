package reflexer

import (
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/copies"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// TestExitStatusConditionsDoNotHoldIfTheStatusIsUnknown: a condition about how a copy exited does not hold if the exit
// status is unknown.
func TestExitStatusConditionsDoNotHoldIfTheStatusIsUnknown(t *testing.T) {
	compiler, err := reflexes.NewCompiler()
	if err != nil {
		t.Fatal(err)
	}
	zero, one := 0, 1
	for when, fires := range map[string][3]bool{ // nothing known, status 0, status 1
		"exit.code != 0":            {false, false, true},
		"exit.signal == ''":         {false, true, true},
		"exit.ran_seconds < 3600.0": {true, true, true},
	} {
		for i, code := range []*int{nil, &zero, &one} {
			rule, err := compiler.Compile(intent.Reflex{Name: "r", Scope: "copy:web", When: when, Act: []intent.Action{{Op: "restart"}}}, "")
			if err != nil {
				t.Fatal(err)
			}
			p := copyHistory{copies: map[string]*copyRecord{}}
			exit, ended := p.recordEvent(copies.Event{Copy: workload.CopyID{App: "web"}, Data: events.AppExited{Code: code, RanMS: 9000}}, "id", time.Hour)
			if !ended {
				t.Fatal("it has ended")
			}
			e := reflexes.NewEngine(reflexes.Config{Boot: "test"})
			e.SetRules(1, []*reflexes.Rule{rule})
			e.Step(1, []reflexes.Reading{{Var: reflexes.ExitCount, Target: reflexes.CopyTarget("web/0"), Value: reflexes.Int(0), At: 1}})
			if firings, _ := e.Step(time.Hour, exit.AppendReadings(nil)); len(firings) > 0 != fires[i] {
				t.Errorf("%s, status %d: fires %t", when, i-1, !fires[i])
			}
		}
	}
}

// TestNewGenerationCountsAsDeployUntilReady: a generation counts as a deploy unless the agent's previous run had stored
// it. The deploy ends when the copy is first ready in this run.
func TestNewGenerationCountsAsDeployUntilReady(t *testing.T) {
	p := copyHistory{copies: map[string]*copyRecord{}}
	p.loadStoredGenerations([]state.Assignment{{Placement: state.Placement{App: "web", N: 1, Generation: 5}}})
	for i, step := range []struct {
		copy       string
		generation uint64
		begins     bool // a deploy
		ends       bool // with the copy ready
	}{
		{"web/0", 5, true, true},
		{"web/0", 5, false, false},
		{"web/1", 5, false, true}, // it may have begun in the previous run
		{"web/1", 5, false, false},
		{"web/1", 6, true, true},
	} {
		if begins := p.noteGeneration(step.copy, step.generation); begins != step.begins {
			t.Errorf("step %d: a deploy begins: %t", i, begins)
		}
		if p.markFirstReady(step.copy, step.generation-1) {
			t.Errorf("step %d: an earlier generation ends the deploy", i)
		}
		if ends := p.markFirstReady(step.copy, step.generation); ends != step.ends {
			t.Errorf("step %d: a deploy may end: %t", i, ends)
		}
	}
}

// TestRecentOOMKillExplainsAnExit: an out-of-memory kill explains a copy's exit if it came just before the exit, or
// was reported just after it.
func TestRecentOOMKillExplainsAnExit(t *testing.T) {
	const ended = time.Hour
	for killed, want := range map[reflexes.Uptime]bool{
		ended - 100*time.Millisecond: true,
		ended + 30*time.Millisecond:  true,
		ended - time.Minute:          false, // of a child that it has outlived
	} {
		if isRecentOOMKill(killed, ended) != want {
			t.Errorf("killed at %s, ended at %s: %t", killed, ended, !want)
		}
	}
}
