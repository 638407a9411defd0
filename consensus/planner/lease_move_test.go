package planner

import (
	"testing"
	"time"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
)

// A singleton that is evicted goes elsewhere, as any copy does.
func TestEvictedSingletonDoesNotComeBack(t *testing.T) {
	l := newLeased(t, "a", "b", "c")
	first := l.host()
	loan := l.Borrow(first, 1)
	l.Must(Command{Evict: &Evict{App: "db", Host: first, Why: "evicted by reflex flee", Loan: loan.Loan}})
	l.settle()
	if p := l.State.PlacementsOf("db")[0]; p.Host == first || p.Evicted != "" || l.lease().Host != p.Host {
		t.Errorf("evicted from %s, and now %+v under %+v", first, p, l.lease())
	}
}

// A singleton that keeps failing is tried on two other hosts, and no more.
func TestFailingSingletonIsTriedElsewhere(t *testing.T) {
	l := newLeased(t, "a", "b", "c", "d")
	on := []string{l.host()}
	for range 20 {
		p := l.State.PlacementsOf("db")[0]
		if p.Host != on[len(on)-1] {
			on = append(on, p.Host)
		}
		if !p.Stopped {
			l.obs.Hosts[p.Host].Copies[p.Key()] = CopyObs{
				CopyFacts: CopyFacts{Version: p.Version, Generation: p.Generation, State: CopyBackoff, Failed: true, Restarts: 5, Why: "no such library"},
				Age:       time.Minute,
			}
		}
		for _, c := range Decide(l.State, l.obs).Commands {
			l.Must(c)
		}
		well(l.State, l.obs)
		l.giveBack()
		l.FreeBudget()
	}
	if len(on) != 1+MaxTried || on[0] == on[1] || on[0] == on[2] {
		t.Errorf("it was tried on %v", on)
	}
}

// A singleton that has left its host, and finds no other, begins there again.
func TestDrainedSingletonRestartsOnItsHostIfNoOtherIsLeft(t *testing.T) {
	l := newLeased(t, "a", "b")
	first := l.lease()
	l.Must(Command{SetDrain: &SetDrain{Host: first.Host, Drain: DrainDraining}})
	for _, c := range Decide(l.State, l.obs).Commands {
		l.Must(c)
	}
	if !l.State.PlacementsOf("db")[0].Stopped {
		t.Fatal("it does not leave")
	}
	well(l.State, l.obs)
	l.giveBack()
	lose(l.obs, time.Minute, map[string]string{"a": "b", "b": "a"}[first.Host])
	l.settle()
	if p := l.State.PlacementsOf("db")[0]; p.Stopped || p.Host != first.Host || l.lease().Token <= first.Token {
		t.Errorf("placed %+v under %+v", p, l.lease())
	}
}
