package leader

import (
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// waiting is the state of a mesh in which a rollout waits for room.
func waiting(t *testing.T) *state.State {
	t.Helper()
	s, index := state.New(), uint64(0)
	apply := func(c state.Command) {
		t.Helper()
		index++
		next, r := s.Apply(index, c)
		if r.Err != nil {
			t.Fatal(r.Err)
		}
		s = next
	}
	put := func(arg string) {
		web := intent.App{Name: "web", Run: intent.Run{Command: []string{"sleep", arg}}}
		apply(state.Command{PutIntents: &state.PutIntents{Intents: intent.Intents{Apps: []intent.App{web}}.Normalize()}})
	}
	rollout := func(change func(*state.SetRollout)) {
		a, _ := s.App("web")
		c := state.SetRollout{App: "web", Rollout: a.Rollout}
		change(&c)
		apply(state.Command{SetRollout: &c})
	}
	put("1")
	rollout(func(c *state.SetRollout) { c.Rollout.Outcome = topology.OutcomeDone })
	put("2")
	rollout(func(c *state.SetRollout) { c.Wait = true })
	return s
}

// TestRolloutTimersSurviveALeaderChange: a new leader knows how long a rollout has waited, and keeps counting.
func TestRolloutTimersSurviveALeaderChange(t *testing.T) {
	st := waiting(t)
	index := st.CapacityWaitStartIndexes()[0]
	var s plannerTimers
	began := time.Now()
	s.startNewTimers(st, began) // another leads
	s.startNewTimers(st, began.Add(time.Minute))
	s.beginTerm()
	var obs state.Observations
	s.addElapsedTimes(&obs, st, began.Add(90*time.Second))
	if got := obs.Waited[index]; got != 90*time.Second {
		t.Errorf("waited %s, want 1m30s", got)
	}
	s.addElapsedTimes(&obs, state.New(), began.Add(2*time.Minute))
	if len(obs.Waited) > 0 || len(s.waits) > 0 {
		t.Errorf("what does not wait any more is remembered: %v", s.waits)
	}
}
