package planner

import (
	"bytes"
	"testing"
	"time"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

const vip = "10.0.0.10"

// claiming is a mesh whose hosts may take an address over.
func claiming(t *testing.T, hosts ...string) *leased {
	l := newLeased(t, hosts...)
	l.Must(Command{PutIntents: &PutIntents{Intents: intent.Intents{Reflexes: []intent.Reflex{{
		Name: "vip", When: "host.cpu.count > 1", Act: []intent.Action{{Op: "claim", Target: vip + "/24"}}, Cooldown: intent.Second, Limit: "5/10m",
	}}}}})
	return l
}

// want sets the addresses that a host claims.
func (l *leased) want(host string, addresses ...string) {
	o := l.obs.Hosts[host]
	o.Wants = addresses
	l.obs.Hosts[host] = o
}

func (l *leased) decide() {
	l.T.Helper()
	for _, c := range Decide(l.State, l.obs).Commands {
		l.Must(c)
	}
}

// has returns the holder of the address and its token.
func (l *leased) has() (string, uint64) {
	lease, ok := l.State.Lease(vip)
	if !ok || lease.Over {
		return "", 0
	}
	return lease.Host, lease.Token
}

func TestFloatingIPIsGrantedToExactlyOneOfTheHostsThatClaimIt(t *testing.T) {
	l := claiming(t, "h1", "h2", "h3")
	l.decide()
	if h, _ := l.has(); h != "" {
		t.Fatalf("%s has what nobody wants", h)
	}
	l.want("h2", vip, "10.9.9.9") // the other is in no rule
	l.want("h3", vip)
	l.decide()
	host, first := l.has()
	if host != "h2" || len(l.State.HeldAddresses()) != 1 {
		t.Fatalf("%s has it, all: %+v", host, l.State.HeldAddresses())
	}
	if got := l.State.AssignmentsOf("h2").Leases; len(got) == 0 || got[0].App != vip || got[0].Token != first {
		t.Errorf("slice of h2: %+v", got)
	}
	for range 3 {
		l.decide()
	}
	if h, token := l.has(); h != "h2" || token != first {
		t.Fatalf("granted again: %s under %d after %d", h, token, first)
	}
}

// know sets the leader's observation of the address lease.
func (l *leased) know(age time.Duration, ended bool) {
	lease, _ := l.State.Lease(vip)
	l.obs.Leases[vip] = LeaseObs{Token: lease.Token, Renewed: lease.Renewed, Age: age, Ended: ended}
}

func TestAddressMovesOnlyWhenItsLeaseIsOver(t *testing.T) {
	l := claiming(t, "h1", "h2", "h3")
	l.want("h1", vip)
	l.want("h2", vip)
	l.decide()
	_, first := l.has()
	grace := DefaultTimers().Grace
	l.know(grace-1, false)
	l.decide()
	if h, token := l.has(); h != "h1" || token != first {
		t.Fatalf("%s has it under %d before the lease is over", h, token)
	}
	l.Must(Command{RenewLeases: &RenewLeases{Leases: []LeaseRef{{App: vip, Token: first}}}})
	l.obs.Leases[vip] = LeaseObs{Token: first, Renewed: first, Age: grace} // observed before the renewal
	l.decide()
	if _, token := l.has(); token != first {
		t.Fatal("a renewal that the leader has not looked at does not count")
	}

	gone := l.obs.Hosts["h1"]
	gone.Alive, gone.Wants = false, nil
	l.obs.Hosts["h1"] = gone
	l.know(grace, false)
	for _, c := range Decide(l.State, frozen(l.obs)).Commands {
		if c.GrantAddress != nil {
			t.Errorf("granted to %s in a freeze", c.GrantAddress.Host)
		}
	}
	l.obs.GateShut, l.obs.CalmFor = true, 0 // which holds no free address back
	l.decide()
	second, token := l.has()
	if second != "h2" || token <= first {
		t.Fatalf("%s has it under %d after %d", second, token, first)
	}
	if len(l.State.AssignmentsOf("h1").Leases) > 0 && l.State.AssignmentsOf("h1").Leases[0].App == vip {
		t.Error("h1 is still told that it has it")
	}

	l.obs.GateShut = false
	l.want("h2")
	l.want("h3", vip)
	l.know(0, true) // given back
	l.decide()
	if h, _ := l.has(); h != "h3" {
		t.Errorf("%s has what h2 has given back", h)
	}
	l.want("h3")
	l.know(0, true)
	l.decide()
	if _, ok := l.State.Lease(vip); ok {
		t.Error("a lease that is over is remembered")
	}
}

func frozen(obs Observations) Observations {
	obs.Freeze.All = true
	return obs
}

func TestFloatingAddressLeavesADrainedHost(t *testing.T) {
	l := claiming(t, "h1", "h2")
	from, to := "h1", "h2"
	if l.host() == from { // db need not leave that host
		from, to = to, from
	}
	l.want(from, vip)
	l.decide()
	l.Must(Command{SetDrain: &SetDrain{Host: from, Drain: DrainDraining}})
	l.want(to, vip)
	l.settleAll()
	if h, _ := l.State.Host(from); h.Drain != DrainDraining {
		t.Fatalf("%s is %s while it has an address", from, h.Drain)
	}
	l.know(0, true)
	l.settleAll()
	if h, _ := l.has(); h != to {
		t.Errorf("%s has it", h)
	}
	if h, _ := l.State.Host(from); h.Drain != DrainDrained {
		t.Errorf("%s is %s without it", from, h.Drain)
	}
	if p := Plan(l.State, l.obs, WhatIf{Lose: []string{to}}); p.Err != nil {
		t.Errorf("a plan with an address: %v", p.Err)
	}
}

// settleAll decides until nothing is left to do; no lease is given back by that.
func (l *leased) settleAll() {
	l.T.Helper()
	for range 20 {
		d := Decide(l.State, l.obs)
		if len(d.Commands) == 0 {
			return
		}
		for _, c := range d.Commands {
			l.Must(c)
		}
	}
	l.T.Fatal("does not settle")
}

// Apply is the last guard: it refuses a grant that another grant has overtaken.
func TestStaleAddressGrantIsRejected(t *testing.T) {
	l := claiming(t, "h1", "h2")
	good := LeaseGrant{App: vip, Host: "h1", Boot: "boot-h1", Timers: DefaultTimers()}
	change := func(f func(*LeaseGrant)) Command {
		g := good
		f(&g)
		return Command{GrantAddress: &g}
	}
	for what, c := range map[string]Command{
		"an app":          change(func(g *LeaseGrant) { g.App = "db" }),
		"not as printed":  change(func(g *LeaseGrant) { g.App = "2001:DB8::1" }),
		"a network":       change(func(g *LeaseGrant) { g.App = "10.0.0.0/24" }),
		"no host":         change(func(g *LeaseGrant) { g.Host = "h9" }),
		"no boot":         change(func(g *LeaseGrant) { g.Boot = "" }),
		"hasty timers":    change(func(g *LeaseGrant) { g.Timers.Grace = g.Timers.Hold }),
		"another's token": change(func(g *LeaseGrant) { g.Prev = 1 }),
	} {
		if _, r := l.State.Apply(l.Index+1, c); r.Err == nil {
			t.Errorf("%s: accepted", what)
		}
	}
	l.Must(Command{GrantAddress: &good})
	if _, r := l.State.Apply(l.Index+1, change(func(g *LeaseGrant) { g.Host, g.Boot = "h2", "boot-h2" })); r.Err == nil || r.Err.Kind != RejectConflict {
		t.Errorf("a second grant: %v", r.Err)
	}
	back, err := Read(bytes.NewReader(SnapshotOf(t, l.State)))
	if err != nil || len(back.HeldAddresses()) != 1 || back.HeldAddresses()[0] != l.State.HeldAddresses()[0] {
		t.Errorf("after a snapshot: %v, %v", back.HeldAddresses(), err)
	}
}
