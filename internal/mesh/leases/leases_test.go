package leases

import (
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
)

const s = time.Second

func TestLeaseAgeCountsFromTheObservedRenewal(t *testing.T) {
	var b RenewalTracker
	lease := state.Lease{App: "db", Token: 7, Renewed: 7}
	look := func(at time.Duration) time.Duration {
		t.Helper()
		obs := b.ObserveAges([]state.Lease{lease}, at)["db"]
		if obs.Token != lease.Token || obs.Renewed != lease.Renewed || obs.Ended {
			t.Errorf("at %s: %+v of %+v", at, obs, lease)
		}
		return obs.Age
	}
	for _, c := range []struct {
		what   string
		change func()
		at     time.Duration
		age    time.Duration
	}{
		{"first seen", func() {}, 100 * s, 0},
		{"not renewed", func() {}, 105 * s, 5 * s},
		{"renewed", func() { lease.Renewed = 9 }, 106 * s, 0},
		{"not renewed again", func() {}, 116 * s, 10 * s},
		{"granted anew", func() { lease.Token, lease.Renewed = 12, 12 }, 117 * s, 0},
		{"a new office", b.BeginTerm, 130 * s, 0},
		{"in office", func() {}, 131 * s, s},
	} {
		c.change()
		if age := look(c.at); age != c.age {
			t.Errorf("%s: age %s, want %s", c.what, age, c.age)
		}
	}
	if obs := b.ObserveAges(nil, 140*s); len(obs) > 0 {
		t.Errorf("of no lease: %+v", obs)
	}
	if look(150*s) != 0 {
		t.Error("a lease that was gone kept its age")
	}
}

func TestWhichRenewalsAreWrittenToTheRaftLog(t *testing.T) {
	for name, c := range map[string]struct {
		renewed, inherited uint64
		logEvery, after    time.Duration
		inMemory           bool
	}{
		"the usual one":        {renewed: 9, inherited: 8, after: 19 * s, inMemory: true},
		"the first of a lease": {renewed: 7, inherited: 3, after: s},
		"the first of a term":  {renewed: 9, inherited: 9, after: s},
		"after the grace":      {renewed: 9, inherited: 8, after: 20 * s},
		"for a mirror":         {renewed: 9, inherited: 8, logEvery: 5 * s, after: 5 * s},
	} {
		var b RenewalTracker
		all := []state.Lease{{App: "db", Token: 7, Renewed: c.renewed, Timers: state.DefaultTimers()}}
		b.ObserveAges(all, 100*s)
		got := b.RenewInMemory(all[0], c.inherited, c.logEvery, 100*s+c.after)
		if age := b.ObserveAges(all, 100*s+c.after)["db"].Age; got != c.inMemory || (age == 0) != got {
			t.Errorf("%s: renewed in memory: %v, and the age is %s", name, got, age)
		}
	}
}

func TestLeaseIsRenewedThreeTimesPerTerm(t *testing.T) {
	var h Holder
	held := []state.HeldLease{{App: "db", Token: 7, Hold: 3 * s}, {App: "mq", Token: 8, Hold: 30 * s}}
	asked := map[string][]time.Duration{}
	for now := 100 * s; now < 130*s; {
		tick := h.PlanRenewals(now, held)
		for _, ref := range tick.Ask {
			asked[ref.App] = append(asked[ref.App], now)
		}
		if tick.Paused || tick.Next <= 0 || tick.Next > time.Second {
			t.Fatalf("at %s: %+v", now, tick)
		}
		now += tick.Next
	}
	if len(asked["db"]) != 30 || len(asked["mq"]) != 30 {
		t.Errorf("in 30 s renewed %d and %d times, want both on the beat of the shorter hold", len(asked["db"]), len(asked["mq"]))
	}
	held[1].Token = 9 // granted anew
	if tick := h.PlanRenewals(130*s, held); len(tick.Ask) < 1 || tick.Ask[len(tick.Ask)-1].Token != 9 {
		t.Errorf("a new lease is not asked for at once: %+v", tick)
	}
}

func TestLeaseRenewalSentBeforeAHostPauseIsIgnored(t *testing.T) {
	var h Holder
	held := []state.HeldLease{{App: "db", Token: 7, Hold: 10 * s}}
	before := h.PlanRenewals(500*s, held)
	if until, ok := h.Deadline(before.Sent, 10*s); !ok || until != 510*s {
		t.Errorf("deadline %s %v, want that from before sending", until, ok)
	}
	if tick := h.PlanRenewals(502*s, held); tick.Paused {
		t.Error("two seconds are no pause")
	}
	if tick := h.PlanRenewals(504*s+1, held); !tick.Paused || len(tick.Ask) > 0 {
		t.Errorf("after a gap: %+v, want to kill first and ask later", tick)
	}
	if _, ok := h.Deadline(before.Sent, 10*s); ok {
		t.Error("an answer to what was sent before the pause counts")
	}
	tick := h.PlanRenewals(504*s+2, held)
	if tick.Paused || len(tick.Ask) != 1 {
		t.Errorf("then: %+v, want it to ask", tick)
	}
	if _, ok := h.Deadline(tick.Sent, 10*s); !ok {
		t.Error("an answer to what was sent after the pause does not count")
	}
	if h.PlanRenewals(505*s, nil); h.PlanRenewals(600*s, held).Paused {
		t.Error("a host that had no lease for a while was not paused")
	}
	if !h.PlanRenewals(400*s, held).Paused {
		t.Error("a clock that went back is another boot's")
	}
}

func TestHolderRepeatsUnansweredRenewal(t *testing.T) {
	var h Holder
	held := []state.HeldLease{{App: "db", Token: 7, Hold: 10 * s}}
	first := h.PlanRenewals(100*s, held)
	if tick := h.PlanRenewals(100*s+first.Next, held); len(tick.Ask) > 0 {
		t.Errorf("asks again before it has an answer: %+v", tick)
	}
	h.RecordFailedRenewal(first.Sent, first.Ask)
	second := h.PlanRenewals(101*s, held)
	if len(second.Ask) != 1 {
		t.Errorf("nobody answered: %+v, want it to ask again", second)
	}
	h.RecordFailedRenewal(first.Sent, first.Ask)
	if tick := h.PlanRenewals(102*s, held); len(tick.Ask) > 0 {
		t.Errorf("a late failure of an earlier request: %+v", tick)
	}
}
