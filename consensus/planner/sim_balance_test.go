package planner

import (
	"slices"
	"strings"
	"testing"
	"time"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// balanceWatch holds the simulated leader's observations for rebalancing, and the state for
// checking those moves.
type balanceWatch struct {
	unwell  map[string]int // when something was last wrong with a host
	seen    map[uint64]int // when the present state's moves were first seen
	begun   []int
	done    int // moves to balance
	drained int // other copies that were replaced
}

func (b *balanceWatch) wellFor(s *sim, host string, o HostObs) time.Duration {
	if b.unwell == nil {
		b.unwell, b.seen = map[string]int{}, map[uint64]int{}
	}
	if !o.Alive || !o.Reported || o.ReportAge >= lateReportAge {
		b.unwell[host] = s.now
	}
	return seconds(s.now - max(b.unwell[host], s.office))
}

func (b *balanceWatch) ages(s *sim) map[uint64]time.Duration {
	out := map[uint64]time.Duration{}
	for _, index := range s.State.RebalanceMoveIndexes() {
		if _, ok := b.seen[index]; !ok {
			b.seen[index] = s.now
		}
		out[index] = seconds(s.now - max(b.seen[index], s.office))
	}
	return out
}

// check verifies every replacement that starts or takes over.
func (b *balanceWatch) check(s *sim, c *UpdatePlacements, obs Observations, gate bool) {
	set := s.State.RebalanceSetting()
	for _, p := range c.Put {
		old, had := s.State.Placement(p.Key())
		switch {
		case p.Relief != nil && !had && !p.Relief.Balance:
			old, _ := s.State.Placement(CopyKey{App: p.App, N: p.Relief.N})
			if from, _ := s.State.Host(p.Relief.From); from.Drain == DrainNone && old.Evicted == "" && old.Goal == "" && !strings.Contains(p.Relief.Why, "avoids") {
				s.mistake("%s is to take over from one that was not evicted, on a host that is not emptied", p.Key())
			}
		case p.Relief != nil && !had:
			b.begun = append(b.begun, s.now)
			if i := len(b.begun) - 1 - set.Moves; set.Moves == 0 || i >= 0 && s.now-b.begun[i] < int(set.Window.Std()/time.Second) {
				s.mistake("%s is one more than %s", p.Key(), set)
			}
			b.checkBegin(s, p, obs, gate)
		case had && old.Relief != nil && (slices.Contains(c.Remove, p.Key()) || !slices.Contains(c.Remove, CopyKey{App: p.App, N: old.Relief.N})):
			// the count has risen, and the replacement is now a regular copy
		case had && old.Relief != nil:
			if b.drained++; old.Relief.Balance {
				b.drained--
				b.done++
			}
			x := s.hosts[p.Host].procs[p.Key()]
			if o := obs.Hosts[p.Host].Copies[p.Key()]; p.Surge || !o.Ready || x == nil || o.ReadyFor < s.App(p.App).Spec.Update.HealthyFor.Std() {
				s.mistake("%s takes over and is not well", p.Key())
			}
		}
	}
}

// checkBegin: no optional move begins during a fault or a change of the app.
func (b *balanceWatch) checkBegin(s *sim, p Placement, obs Observations, gate bool) {
	a := s.App(p.App)
	if a.Rollout.Outcome == "" || a.Rollout.Outcome == OutcomeHeld || a.Stopped || a.Spec.PerHost || a.Spec.Disconnect.Policy == intent.DisconnectKeep {
		s.mistake("%s moves to balance: %+v", p.Key(), a.Rollout)
	}
	if gate || s.now-s.office < int(requiredHealthyTime/time.Second) {
		s.mistake("%s moves to balance, gate shut %v, leader since %d", p.Key(), gate, s.office)
	}
	for _, name := range s.names {
		if o := obs.Hosts[name]; o.Alive && o.ReportAge >= lateReportAge || !o.Alive && max(o.ReportAge, o.DownFor) < gateOpenDelay {
			if host, _ := s.State.Host(name); host.Drain != DrainDrained {
				s.mistake("%s moves to balance, and %s is not well", p.Key(), name)
			}
		}
	}
	for _, other := range s.State.Placements() {
		if other.Relief != nil && other.Relief.Balance {
			s.mistake("%s moves to balance beside %s", p.Key(), other.Key())
		}
	}
}

// TestRandomFaultsWithRebalancing is TestInvariantsHoldUnderRandomFaults with a mesh that rebalances.
func TestRandomFaultsWithRebalancing(t *testing.T) {
	moved := 0
	for _, seed := range seeds(t, histories) {
		moved += randomHistory(t, seed, Rebalance{Moves: 5, Window: 20 * intent.Second}, false)
	}
	t.Logf("%d copies were moved to balance in %d histories", moved, histories)
	if moved < histories/4 {
		tiertest.TooFew(t, "too few: the histories did not bite")
	}
}
