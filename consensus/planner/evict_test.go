package planner

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// TestEvictionStartsTheReplacementFirst: copies that a reflex evicts move to other hosts and do not return at
// once. An app that had a ready copy has one throughout.
func TestEvictionStartsTheReplacementFirst(t *testing.T) {
	evicted, relieved := 0, 0
	for _, seed := range seeds(t, 60) {
		s := &sim{World: NewWorld(t), rnd: rand.New(rand.NewPCG(uint64(seed), 21)), hosts: map[string]*simHost{}, excused: map[string]bool{}}
		for i := range 3 + s.rnd.IntN(3) {
			s.addHost(fmt.Sprintf("h%d", i+1), []string{"a", "b"}[i%2])
		}
		count, parallel, single := 1+s.rnd.IntN(4), 1+s.rnd.IntN(2), s.rnd.IntN(4) == 0
		s.Put(NewApp("web", count, func(a *intent.App) {
			a.Update.Parallel = parallel
			if single {
				a.Run.Command = []string{"/bin/web", "-shard=${copy.n}"} // numbered: it stops first
			}
		}))
		s.settle(t, 60)
		for range 2 {
			at := s.State.PlacementsOf("web")[0]
			copies := s.State.Evictable("web", nil, at.Host)
			s.say("reflex on %s: evict web", at.Host)
			if r := s.Evict(at.Host, "web", nil); r.Err != nil {
				t.Fatalf("seed %d: %v", seed, r.Err)
			}
			evicted += len(copies)
			for range 60 {
				s.tick()
				if ready, running := s.serving("web"); !single && ready < count || running > count+parallel {
					s.mistake("%d of %d copies are ready, %d run", ready, count, running)
				}
			}
			for _, p := range s.State.PlacementsOf("web") {
				if p.Host == at.Host || p.Evicted != "" {
					s.mistake("not elsewhere: %+v", p)
				}
			}
			s.FreeBudget()
		}
		relieved += s.balance.drained
		if len(s.mistakes) > 0 {
			t.Fatalf("seed %d:\n%s\n\n%s", seed, strings.Join(s.log, "\n"), strings.Join(s.mistakes, "\n"))
		}
	}
	t.Logf("%d copies were evicted, %d taken over from", evicted, relieved)
	if evicted < 120 {
		tiertest.TooFew(t, "too few: nothing is proved")
	}
}

func TestEvictedCopyStaysAwayForTenMinutes(t *testing.T) {
	for _, drained := range []bool{false, true} {
		w := NewWorld(t)
		obs := Observations{Settled: true, Hosts: map[string]HostObs{}}
		for _, name := range []string{"h1", "h2"} {
			w.Enrol(name)
			obs.Hosts[name] = HostObs{
				Alive: true, Reported: true,
				HostFacts: HostFacts{SliceIndex: UpToDate, CPU: 4, Memory: 8 << 30, PortMin: 20000, PortMax: 20100},
				WellFor:   time.Hour,
			}
		}
		expect := func(age time.Duration, onFirst int) {
			t.Helper()
			for range 10 {
				well(w.State, obs)
				for key, c := range obs.Hosts["h2"].Copies {
					c.Age, c.ReadyFor = age, age
					obs.Hosts["h2"].Copies[key] = c
				}
				for _, c := range Decide(w.State, obs).Commands {
					w.Must(c)
				}
				if slices.ContainsFunc(w.State.Placements(), func(p Placement) bool { return p.Leaving != "" }) {
					t.Fatal("a copy stops before its replacement has started")
				}
			}
			if got := len(w.State.PlacementsOn("h1")); got != onFirst {
				t.Fatalf("after %v, h1 has %d copies, want %d", age, got, onFirst)
			}
		}
		w.Put(NewApp("web", 2))
		w.Must(Command{Rebalance: &SetRebalance{Rebalance: tenIn10m}})
		expect(time.Hour, 1)
		if r := w.Evict("h1", "web", nil); r.Err != nil {
			t.Fatal(r.Err)
		}
		expect(9*time.Minute, 0)
		if drained { // a user's order counts more
			w.Must(Command{SetDrain: &SetDrain{Host: "h2", Drain: DrainDraining}})
			expect(9*time.Minute, 2)
		} else {
			expect(10*time.Minute, 1)
		}
	}
}

// TestInvalidEvictionSpendsNoBudgetToken: an invalid eviction spends no token.
func TestInvalidEvictionSpendsNoBudgetToken(t *testing.T) {
	w := NewWorld(t)
	obs := Observations{Settled: true, Hosts: map[string]HostObs{}}
	for _, name := range []string{"h1", "h2"} {
		w.Enrol(name)
		obs.Hosts[name] = HostObs{Alive: true, Reported: true, HostFacts: HostFacts{CPU: 4, Memory: 8 << 30, PortMin: 20000, PortMax: 20100}}
	}
	w.Put(NewApp("web", 1), NewApp("all", 0, func(a *intent.App) { a.Count, a.PerHost = nil, true }))
	converge(w, obs)
	here := w.State.PlacementsOf("web")[0]
	loan := w.Borrow(here.Host, 1).Loan
	other, nine := "h1", 9
	if here.Host == other {
		other = "h2"
	}
	for _, c := range []Evict{
		{App: "none", Host: here.Host, Why: "x", Loan: loan},
		{App: "all", Host: here.Host, Why: "x", Loan: loan},
		{App: "web", Host: here.Host, Loan: loan},
		{App: "web", N: &nine, Host: here.Host, Why: "x", Loan: loan},
		{App: "web", Host: other, Why: "x", Loan: loan},
		{App: "web", Host: here.Host, Why: "x"},
	} {
		if r := w.Apply(Command{Evict: &c}); r.Err == nil {
			t.Errorf("%+v was accepted", c)
		}
	}
	if l := w.State.ActionBudgetGrants(); l[0].Used != 0 {
		t.Errorf("spent: %+v", l)
	}
	if why := WhyNoOtherHostFits(w.State, obs, here.Key()); why != "" {
		t.Errorf("no elsewhere: %s", why)
	}
	w.Must(Command{SetDrain: &SetDrain{Host: other, Drain: DrainDraining}})
	if why := WhyNoOtherHostFits(w.State, obs, here.Key()); !strings.Contains(why, "emptied") && !strings.Contains(why, "drain") {
		t.Errorf("the other host is drained: %q", why)
	}
	w.Must(Command{Evict: &Evict{App: "web", Host: here.Host, Why: "x", Loan: loan}})
	if r := w.Apply(Command{Evict: &Evict{App: "web", Host: here.Host, Why: "x", Loan: loan}}); r.Err == nil {
		t.Error("evicted twice")
	}
	if as := w.State.AssignmentsOf(here.Host).Assignments; len(as) != 2 || as[0].Placement.Evicted+as[1].Placement.Evicted != "" {
		t.Errorf("its host is told of what is the leader's: %+v", as)
	}
}

// TestEvictionStepsNameTheRulesThatCausedThem: every step that the leader takes for an action of a reflex carries
// the chain of rules. Later steps do not.
func TestEvictionStepsNameTheRulesThatCausedThem(t *testing.T) {
	for _, numbered := range []bool{false, true} {
		s := &sim{World: NewWorld(t), rnd: rand.New(rand.NewPCG(1, 21)), hosts: map[string]*simHost{}, excused: map[string]bool{}}
		for i := range 3 {
			s.addHost(fmt.Sprintf("h%d", i+1), "a")
		}
		s.Put(NewApp("web", 2, func(a *intent.App) {
			if numbered {
				a.Run.Command = []string{"/bin/web", "-shard=${copy.n}"} // it stops before it begins elsewhere
			}
		}))
		s.settle(t, 60)
		told := func(chain string, do func()) {
			t.Helper()
			from, kinds := s.State.Revision()+1, map[string]int{}
			do()
			s.settle(t, 120)
			for _, f := range s.State.UnpublishedEvents(from) {
				if f.Copy == nil && f.Host == nil || f.Index < from {
					continue
				}
				kinds[fmt.Sprint(f.Copy != nil)]++
				if f.Chain != chain {
					t.Errorf("numbered %t: %+v %+v is told with the chain %q, want %q", numbered, f.Copy, f.Host, f.Chain, chain)
				}
			}
			if kinds["true"] == 0 {
				t.Errorf("numbered %t: no copy went elsewhere for %q", numbered, chain)
			}
		}
		host := s.State.PlacementsOf("web")[0].Host
		told("hot,flee", func() {
			loan := s.Borrow(host, 1)
			r := s.Apply(Command{Evict: &Evict{App: "web", Host: host, Why: "evicted by reflex flee", Loan: loan.Loan, Chain: "hot,flee"}})
			if r.Err != nil || loan.Err != nil {
				t.Fatal(r.Err, loan.Err)
			}
		})
		s.FreeBudget()
		host = s.State.PlacementsOf("web")[0].Host
		told("leave", func() {
			s.Apply(Command{SetDrain: &SetDrain{Host: host, Drain: DrainDraining, Chain: "leave"}})
		})
		s.Apply(Command{SetDrain: &SetDrain{Host: host, Drain: DrainNone}})
		s.settle(t, 60)
		host = s.State.PlacementsOf("web")[0].Host
		told("", func() {
			s.Apply(Command{SetDrain: &SetDrain{Host: host, Drain: DrainDraining}})
		})
	}
	w := NewWorld(t)
	long := strings.Repeat("a", MaxReason+1)
	w.Apply(Command{EnrolHost: &EnrolHost{Name: "h1", ID: "1"}})
	w.Put(NewApp("web", 1))
	for _, c := range []Command{
		{SetDrain: &SetDrain{Host: "h1", Drain: DrainDraining, Chain: long}},
		{Evict: &Evict{App: "web", Host: "h1", Why: "x", Chain: long}},
	} {
		if r := w.Apply(c); r.Err == nil || !strings.Contains(r.Err.Error(), "chain of rules") {
			t.Errorf("%+v: %v", c, r.Err)
		}
	}
}
