package reflexer

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// pass advances time and waits until all due work is done.
func pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

// flee returns a rule that evicts its copy while the check fails.
func flee() intent.Reflex {
	return intent.Reflex{
		Name: "flee", When: "check.failures >= 3", Act: []intent.Action{{Op: "evict"}}, Limit: "10/1h", Cooldown: intent.Duration(time.Hour),
	}
}

// A denial is emitted once a minute and the leader is asked ever more rarely. Other rules
// act meanwhile, and the first free token is used.
func TestExhaustedBudgetDeniesActionsWithBackoff(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		var asked atomic.Int32
		l := beginWith(t, dir, time.Now(), func(context.Context) error {
			switch n := asked.Add(1); {
			case n <= 3:
				return &permitDeniedError{why: "no voter is reachable"}
			case n <= 10:
				return &permitDeniedError{why: "all is lent", noToken: true}
			}
			return nil
		}, flee(), intent.Reflex{
			Name: "heal", When: "check.failures >= 5", Act: []intent.Action{{Op: "restart"}}, Limit: "5/1h", Cooldown: intent.Duration(time.Hour),
		})
		defer l.end(t)
		l.sick(3)
		pass(3 * time.Second) // the host listens for two seconds, then asks
		if got := l.last(); !strings.Contains(got, reflexes.ReasonDeadMan.String()+" (no voter is reachable)") {
			t.Errorf("told: %s", got)
		}
		pass(50 * time.Second)
		for range 4 {
			pass(time.Minute)
			l.sick(3)
		}
		if got := l.last(); l.acted() == 0 && !strings.Contains(got, reflexes.ReasonTokens.String()+" (all is lent)") {
			t.Errorf("told: %s", got)
		}
		if l.sick(5); l.acted() != 1 || l.did()[0].Rule != "heal" {
			t.Errorf("a restart waits for the leader: %+v", l.did())
		}
		l.sick(3)
		for range 5 {
			pass(time.Minute)
			l.sick(3)
		}
		if l.acted() != 2 || !l.did()[1].Durable || asked.Load() != 11 {
			t.Errorf("%d actions, asked %d times", l.acted(), asked.Load())
		}
		if n := strings.Count(l.kinds(), "suppressed"); n > 12 {
			t.Errorf("told %d times in ten minutes", n)
		}
		l.mu.Lock()
		defer l.mu.Unlock()
		for _, o := range l.told { // each outcome gives the time of the next request to the leader
			if o.Reason == reflexes.ReasonTokens && (o.Retry-o.At < 2*time.Second || o.Retry-o.At > maxDenialBackoff) {
				t.Errorf("tried again in %s: %+v", o.Retry-o.At, o)
			}
		}
	})
}

// TestNoMeshWideActionRunsWithoutALeader: without a leader to ask, no mesh-wide action is taken.
func TestNoMeshWideActionRunsWithoutALeader(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		l := beginWith(t, dir, time.Now(), nil, flee())
		defer l.end(t)
		l.sick(3)
		pass(10 * time.Minute)
		if l.acted() != 0 || !strings.Contains(l.kinds(), reflexes.ReasonDeadMan.String()) {
			t.Errorf("%d acts, told: %s", l.acted(), l.kinds())
		}
	})
}

func TestBackoffOfADeniedActionDoubles(t *testing.T) {
	var d deniedActionBackoff
	for i, c := range []struct {
		at, until time.Duration
		noToken   bool
	}{
		{0, 2, false}, {1, 2, false}, {2, 6, false}, {6, 21, true}, {21, 51, true}, {51, 111, true}, {111, 171, true}, {1000, 1015, true},
	} {
		if d.add(&permitDeniedError{noToken: c.noToken}, c.at*time.Second); d.until != c.until*time.Second {
			t.Errorf("denial %d: until %s", i, d.until)
		}
	}
}
