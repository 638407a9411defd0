package planner

import (
	"strings"
	"testing"
	"time"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

func singleton(name string, change ...func(*intent.App)) intent.App {
	a := intent.App{Name: name, Singleton: true, Run: intent.Run{Command: []string{"/bin/" + name}}}
	for _, f := range change {
		f(&a)
	}
	return a.WithDefaults()
}

// leased is a mesh of so many hosts in which the singleton db runs.
type leased struct {
	*World
	obs Observations
}

func newLeased(t *testing.T, hosts ...string) *leased {
	l := &leased{NewWorld(t), Observations{Settled: true, Hosts: map[string]HostObs{}, Leases: map[string]LeaseObs{}}}
	l.Enrol(hosts...)
	for _, h := range hosts {
		l.obs.Hosts[h] = HostObs{
			Alive: true, Reported: true,
			HostFacts: HostFacts{CPU: 4, Memory: 8 << 30, PortMin: 20000, PortMax: 29999, Kernel: "boot-" + h, SliceIndex: UpToDate},
		}
	}
	l.Put(singleton("db"))
	l.settle()
	return l
}

// settle decides until nothing is left to do. Hosts follow their assignments at once.
func (l *leased) settle() {
	l.T.Helper()
	for range 50 {
		d := Decide(l.State, l.obs)
		if len(d.Commands) == 0 {
			return
		}
		for _, c := range d.Commands {
			l.Must(c)
		}
		well(l.State, l.obs)
		l.giveBack()
	}
	l.T.Fatal("does not settle")
}

// giveBack makes live hosts release their unneeded leases.
func (l *leased) giveBack() {
	for _, lease := range l.State.Leases() {
		o := l.obs.Hosts[lease.Host]
		p, ok := l.State.Placement(CopyKey{App: lease.App, N: 0})
		ended := o.Alive && (!ok || p.Stopped || p.Host != lease.Host)
		l.obs.Leases[lease.App] = LeaseObs{Token: lease.Token, Renewed: lease.Renewed, Ended: ended}
	}
}

// age lets time pass without a renewal.
func (l *leased) age(d time.Duration) {
	lease := l.lease()
	l.obs.Leases["db"] = LeaseObs{Token: lease.Token, Renewed: lease.Renewed, Age: d}
}

func (l *leased) lease() Lease {
	l.T.Helper()
	lease, ok := l.State.Lease("db")
	if !ok {
		l.T.Fatal("db has no lease")
	}
	return lease
}

func (l *leased) host() string {
	l.T.Helper()
	p, ok := l.State.Placement(CopyKey{App: "db", N: 0})
	if !ok {
		l.T.Fatal("db is not placed")
	}
	return p.Host
}

func TestSingletonIsPlacedWithItsLease(t *testing.T) {
	l := newLeased(t, "a", "b", "c")
	lease, p := l.lease(), l.State.PlacementsOf("db")
	if len(p) != 1 || p[0].Host != lease.Host || lease.Token != p[0].Generation || lease.Renewed != lease.Token {
		t.Fatalf("placed %+v with the lease %+v", p, lease)
	}
	held := l.State.AssignmentsOf(lease.Host).Leases
	if len(held) != 1 || held[0] != (HeldLease{App: "db", Token: lease.Token, Boot: "boot-" + lease.Host, Hold: 10 * time.Second, Fence: 3 * time.Second}) {
		t.Errorf("its host is told %+v", held)
	}
	for _, h := range l.State.Hosts() {
		if h.Name != lease.Host && len(l.State.AssignmentsOf(h.Name).Leases) > 0 {
			t.Errorf("host %s is told of the lease of %s", h.Name, lease.Host)
		}
	}
	st := Status(l.State, l.obs)[0]
	if st.Kind != "singleton" || st.Want != 1 || st.State != AppSteady || len(st.Copies) != 1 || st.Copies[0].Token != lease.Token {
		t.Errorf("status %+v", st)
	}
}

// Apply is the last guard of one copy of a singleton (S4), whichever leader decided.
func TestPlacementOfASingletonWithoutItsLeaseIsRejected(t *testing.T) {
	l := newLeased(t, "a", "b")
	lease := l.lease()
	other := map[string]string{"a": "b", "b": "a"}[lease.Host]
	version := l.App("db").Version
	there := Placement{App: "db", Host: other, Version: version}
	grant := LeaseGrant{App: "db", Host: other, Boot: "boot", Prev: lease.Token, Renewed: lease.Renewed, Timers: DefaultTimers()}
	bad := func(change func(*LeaseGrant)) LeaseGrant {
		g := grant
		change(&g)
		return g
	}
	for what, c := range map[string]struct {
		kind RejectKind
		p    UpdatePlacements
	}{
		"elsewhere":       {RejectConflict, UpdatePlacements{Put: []Placement{there}}},
		"a second copy":   {RejectConflict, UpdatePlacements{Put: []Placement{{App: "db", N: 1, Host: lease.Host, Version: version}}}},
		"unknown token":   {RejectConflict, UpdatePlacements{Put: []Placement{there}, Grant: []LeaseGrant{bad(func(g *LeaseGrant) { g.Prev = 0 })}}},
		"renewed since":   {RejectConflict, UpdatePlacements{Put: []Placement{there}, Grant: []LeaseGrant{bad(func(g *LeaseGrant) { g.Renewed-- })}}},
		"no copy with it": {RejectInvalid, UpdatePlacements{Grant: []LeaseGrant{grant}}},
		"unknown host":    {RejectUnknown, UpdatePlacements{Put: []Placement{there}, Grant: []LeaseGrant{bad(func(g *LeaseGrant) { g.Host = "z" })}}},
		"no boot":         {RejectInvalid, UpdatePlacements{Put: []Placement{there}, Grant: []LeaseGrant{bad(func(g *LeaseGrant) { g.Boot = "" })}}},
		"too short a grace": {
			RejectInvalid,
			UpdatePlacements{Put: []Placement{there}, Grant: []LeaseGrant{bad(func(g *LeaseGrant) { g.Timers.Grace = g.Timers.Hold })}},
		},
	} {
		if r := l.Apply(Command{Place: &c.p}); r.Err == nil || r.Err.Kind != c.kind {
			t.Errorf("%s: %v, want a rejection of kind %s", what, r.Err, c.kind)
		}
	}
	if l.lease() != lease || l.host() != lease.Host {
		t.Error("a rejected grant changed something")
	}
	l.Must(Command{Place: &UpdatePlacements{Put: []Placement{there}, Grant: []LeaseGrant{grant}}})
	if now := l.lease(); now.Token <= lease.Token || now.Host != other {
		t.Errorf("after the grant: %+v", now)
	}
	l.Must(Command{RenewLeases: &RenewLeases{Leases: []LeaseRef{{App: "db", Token: lease.Token}}}})
	if now := l.lease(); now.Renewed != now.Token {
		t.Error("the old token was renewed")
	}
}

func TestLeaseRenewalsChangeNoOtherState(t *testing.T) {
	l := newLeased(t, "a", "b")
	before, slice := l.State.Revision(), l.State.AssignmentsOf(l.host())
	l.Must(Command{RenewLeases: &RenewLeases{Leases: []LeaseRef{{App: "db", Token: l.lease().Token}, {App: "nosuch", Token: 7}}}})
	if lease := l.lease(); lease.Renewed != l.Index {
		t.Errorf("renewed at %d, want %d", lease.Renewed, l.Index)
	}
	if now := l.State.AssignmentsOf(l.host()); l.State.Revision() != before || now.Index != slice.Index {
		t.Errorf("revision %d → %d, slice %d → %d", before, l.State.Revision(), slice.Index, now.Index)
	}
	back, err := Read(strings.NewReader(string(SnapshotOf(t, l.State))))
	if err != nil {
		t.Fatal(err)
	}
	if got, _ := back.Lease("db"); got != l.lease() {
		t.Errorf("the snapshot has %+v, want %+v", got, l.lease())
	}
	// A lease that was seen to lapse and was renewed meanwhile is not granted.
	l.age(time.Hour)
	l.Apply(Command{RenewLeases: &RenewLeases{Leases: []LeaseRef{{App: "db", Token: l.lease().Token}}}})
	d := Decide(l.State, l.obs)
	if len(d.Commands) > 0 {
		t.Errorf("decided on an old age: %+v", d.Commands)
	}
}

func TestLostSingletonWaitsForItsLease(t *testing.T) {
	l := newLeased(t, "a", "b", "c", "d")
	first := l.lease()
	lose(l.obs, time.Minute, first.Host)
	l.age(7 * time.Second)
	d := Decide(l.State, l.obs)
	if len(d.Commands) > 0 || d.Wake != 13*time.Second || len(d.Unplaced) != 1 {
		t.Fatalf("before the lease is over: %+v", d)
	}
	want := "host " + first.Host + " is lost; waiting for the lease of " + first.Host + " to end"
	if d.Unplaced[0].Reason != want {
		t.Errorf("it says %q", d.Unplaced[0].Reason)
	}
	if c := Status(l.State, l.obs)[0].Copies[0]; c.Why != want+" (in 13 s at most)" || c.State != CopyLost {
		t.Errorf("status: %+v", c)
	}
	l.age(20*time.Second - 1)
	if d := Decide(l.State, l.obs); len(d.Commands) > 0 {
		t.Errorf("a nanosecond early: %+v", d)
	}
	l.age(20 * time.Second)
	l.settle()
	if now := l.lease(); now.Host == first.Host || now.Token <= first.Token || l.host() != now.Host {
		t.Errorf("after it: %+v, was %+v", now, first)
	}
}

// The failure gate (S9) holds back singletons like other copies.
func TestMassFailureBlocksSingletonFailover(t *testing.T) {
	l := newLeased(t, "a", "b", "c", "d")
	lose(l.obs, time.Minute, "a", "b", "c", "d")
	l.age(time.Hour)
	if d := Decide(l.State, l.obs); len(d.Commands) > 0 || !d.GateShut || d.Held == "" {
		t.Errorf("with all hosts lost: %+v", d)
	}
}

// An unrenewed lease moves to another host, even if gossip and reports show its holder as
// healthy. It stays if there is no other host.
func TestExpiredLeaseMovesToAnotherHost(t *testing.T) {
	l := newLeased(t, "a", "b")
	first := l.lease()
	l.age(20 * time.Second)
	l.settle()
	if now := l.lease(); now.Host == first.Host {
		t.Errorf("it went back to who let it lapse")
	}
	one := newLeased(t, "a")
	one.age(20 * time.Second)
	one.settle()
	if now := one.lease(); now.Host != "a" || now.Token == 0 || now.Token == now.Renewed-1 {
		t.Errorf("one host: %+v", now)
	}
}

func TestSingletonIsStoppedBeforeItMoves(t *testing.T) {
	l := newLeased(t, "a", "b", "c")
	first := l.lease()
	l.Must(Command{SetDrain: &SetDrain{Host: first.Host, Drain: DrainDraining}})
	d := Decide(l.State, l.obs)
	if len(d.Commands) != 1 || d.Commands[0].Place == nil || d.Commands[0].Place.Put[0].Leaving == "" || len(d.Commands[0].Place.Grant) > 0 {
		t.Fatalf("drain begins with %+v", d)
	}
	l.Must(d.Commands[0])
	l.giveBack()
	delete(l.obs.Leases, "db") // its host has not reported the end of the copy yet
	if d := Decide(l.State, l.obs); len(d.Commands) > 0 {
		t.Fatalf("while it stops: %+v", d)
	}
	l.giveBack()
	l.settle()
	if now := l.lease(); now.Host == first.Host || now.Token <= first.Token || now.Host != l.host() {
		t.Errorf("after it: %+v", now)
	}
	if h, _ := l.State.Host(first.Host); h.Drain != DrainDrained {
		t.Errorf("host %s is %s", first.Host, h.Drain)
	}
}

func TestSingletonKeepsItsLeaseAcrossUpdatesAndRestarts(t *testing.T) {
	l := newLeased(t, "a", "b", "c")
	first := l.lease()
	l.Put(singleton("db", func(a *intent.App) { a.Run.Command = []string{"/bin/db2"} }))
	l.settle()
	p := l.State.PlacementsOf("db")[0]
	if l.lease() != first || p.Host != first.Host || p.Version != l.App("db").Version || p.Generation <= first.Token {
		t.Errorf("placed %+v under %+v, first %+v", p, l.lease(), first)
	}
	l.Must(Command{RestartApp: &RestartApp{App: "db"}})
	l.settle()
	if l.lease() != first {
		t.Errorf("a restart changed the lease: %+v", l.lease())
	}
}

func TestStoppedSingletonGivesItsLeaseBack(t *testing.T) {
	l := newLeased(t, "a", "b", "c")
	first := l.lease()
	l.Must(Command{SetRunning: &SetRunning{App: "db", Stopped: true}})
	l.giveBack()
	l.settle()
	if now := l.lease(); !now.Over {
		t.Fatalf("stopped: %+v", now)
	}
	if held := l.State.AssignmentsOf(first.Host).Leases; len(held) > 0 {
		t.Errorf("its host is told %+v", held)
	}
	l.Must(Command{SetRunning: &SetRunning{App: "db"}})
	l.settle()
	if now := l.lease(); now.Over || now.Token <= first.Token || now.Host != l.host() {
		t.Errorf("started again: %+v", now)
	}
}

// Also after delete and a new declaration no second copy may run.
func TestDeletedSingletonKeepsItsLeaseUntilItHasEnded(t *testing.T) {
	l := newLeased(t, "a", "b", "c")
	first := l.lease()
	lose(l.obs, time.Minute, first.Host)
	l.Must(Command{DeleteApp: &DeleteApp{Name: "db"}})
	l.Put(singleton("db"))
	l.age(5 * time.Second)
	d := Decide(l.State, l.obs)
	if len(d.Commands) > 0 || len(d.Unplaced) != 1 || d.Unplaced[0].Reason != "waiting for the lease of "+first.Host+" to end" {
		t.Fatalf("declared anew: %+v", d)
	}
	st := Status(l.State, l.obs)[0]
	if len(st.Copies) != 1 || !strings.HasSuffix(st.Copies[0].Why, "(in 15 s at most)") {
		t.Errorf("status: %+v", st)
	}
	l.age(20 * time.Second)
	l.settle()
	if now := l.lease(); now.Token <= first.Token || now.Host == first.Host {
		t.Errorf("after it: %+v", now)
	}
	l.Must(Command{DeleteApp: &DeleteApp{Name: "db"}})
	l.giveBack()
	l.settle()
	if left := l.State.Leases(); len(left) > 0 {
		t.Errorf("leases of deleted apps stay: %+v", left)
	}
}

// A rebooted host reports that none of its copies runs.
func TestSingletonGetsANewLeaseAfterItsHostReboots(t *testing.T) {
	l := newLeased(t, "a", "b", "c")
	first := l.lease()
	o := l.obs.Hosts[first.Host]
	o.Kernel = "another"
	l.obs.Hosts[first.Host] = o
	if d := Decide(l.State, l.obs); len(d.Commands) > 0 || len(d.Unplaced) != 1 {
		t.Fatalf("before it says so: %+v", d)
	}
	l.obs.Leases["db"] = LeaseObs{Token: first.Token, Ended: true}
	d := Decide(l.State, l.obs)
	for _, c := range d.Commands {
		l.Apply(c)
	}
	if now := l.lease(); now.Host != first.Host || now.Boot != "another" || now.Token <= first.Token {
		t.Errorf("after it: %+v", now)
	}
}

// Copies from before the app became a singleton have no lease. Every host must first report
// their end, in a report made after it received the change. Other changes to the app do not
// lift this requirement.
func TestAppTurnedIntoASingletonWaitsUntilItsOldCopiesHaveEnded(t *testing.T) {
	for name, asked := range map[string]struct {
		command string
		restart bool
	}{"alone": {"/bin/web", false}, "with another version": {"/bin/web2", false}, "with a restart": {"/bin/web", true}} {
		t.Run(name, func(t *testing.T) {
			l := newLeased(t, "a", "b", "c")
			l.Put(NewApp("web", 3))
			l.settle()
			l.Put(singleton("web", func(a *intent.App) { a.Run.Command = []string{asked.command} }))
			if asked.restart {
				l.Must(Command{RestartApp: &RestartApp{App: "web"}})
			}
			l.becomesSingle("web")
		})
	}
}

// becomesSingle checks that a singleton whose copies ran without a lease gets one only when
// they have all stopped.
func (l *leased) becomesSingle(name string) {
	l.T.Helper()
	placed := func() []Placement { return l.State.PlacementsOf(name) }
	for range 5 { // hosts keep their old copies running
		d := Decide(l.State, l.obs)
		for _, c := range d.Commands {
			if c.Place != nil && len(c.Place.Grant) > 0 {
				l.T.Fatalf("granted while copies run without a lease: %+v", c.Place)
			}
			l.Must(c)
		}
	}
	if len(placed()) != 1 {
		l.T.Fatalf("placements left: %+v", placed())
	}
	for host, o := range l.obs.Hosts { // all have stopped, but one report is old
		for key, c := range o.Copies {
			if key.App == name {
				c.State, c.Ready = CopyStopped, false
				o.Copies[key] = c
			}
		}
		if host == placed()[0].Host {
			o.SliceIndex = 1
		}
		l.obs.Hosts[host] = o
	}
	if d := Decide(l.State, l.obs); len(acts(d)) > 0 {
		l.T.Fatalf("granted by an old report: %+v", d.Commands)
	}
	o := l.obs.Hosts[placed()[0].Host]
	o.SliceIndex = UpToDate
	l.obs.Hosts[placed()[0].Host] = o
	l.settle()
	if lease, _ := l.State.Lease(name); lease.Token == 0 || lease.Host != placed()[0].Host || placed()[0].Version != l.App(name).Version {
		l.T.Errorf("lease %+v, placed %+v", lease, placed())
	}
}

func TestPlanReportsFailoverTimesOfSingletons(t *testing.T) {
	l := newLeased(t, "a", "b", "c", "d")
	put := &PutIntents{Intents: intent.Intents{Apps: []intent.App{singleton("one", func(a *intent.App) { a.Stop.Grace = intent.Duration(time.Second) })}}}
	l.obs.Timers = Timers{Hold: 20 * time.Second, Kill: 5 * time.Second, Grace: 40 * time.Second}
	pre := Plan(l.State, l.obs, WhatIf{Put: put, Lose: []string{l.host()}})
	if pre.Err != nil || len(pre.Moves) != 1 || len(pre.Unplaced) > 0 {
		t.Errorf("losing the host: %+v", pre)
	}
	want := []Failover{
		{App: "db", WindowMS: 22000, LeaderMS: 5000, HoldMS: 10000, FenceMS: 3000},
		{App: "one", WindowMS: 42000, LeaderMS: 5000, HoldMS: 20000, FenceMS: 1000},
	}
	if len(pre.Singletons) != 2 || pre.Singletons[0] != want[0] || pre.Singletons[1] != want[1] {
		t.Errorf("windows %+v, want %+v", pre.Singletons, want)
	}
}
