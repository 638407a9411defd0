package planner

import (
	"cmp"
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
)

// replicas declares a database with peers, a primary and standbys.
func replicas(count, minReady int, version string, change ...func(*intent.App)) intent.App {
	return NewApp("db", count, append([]func(*intent.App){func(a *intent.App) {
		a.Run.Env = map[string]string{"GOES": "well", "V": version}
		a.Update.MinReady, a.Update.Deadline = minReady, 15*intent.Second
		a.Ports = map[string]intent.Port{"pg": {Peers: true}, "primary": {Of: "pg"}, "standby": {Of: "pg"}}
		a.Checks = []intent.Check{{Type: intent.CheckTCP, Selects: "primary"}, {Type: intent.CheckTCP, Selects: "standby"}}
	}}, change...)...)
}

func ownData(a *intent.App) { a.Volumes = map[string]intent.Volume{"data": {}} }

// quorumSim is a sim in which the ready copies of db elect a primary.
type quorumSim struct {
	*sim
	primary   *proc
	failovers int
}

func newQuorumSim(t *testing.T, seed, hosts int, app intent.App) *quorumSim {
	s := &quorumSim{sim: &sim{World: NewWorld(t), rnd: rand.New(rand.NewPCG(uint64(seed), 5)), hosts: map[string]*simHost{}, excused: map[string]bool{}}}
	s.data = &dataWatch{truth: map[CopyKey]int{}, known: map[opened]bool{}}
	for i := range hosts {
		s.addHost(fmt.Sprint("h", i+1), "a")
	}
	s.Put(app)
	s.wait(15)
	s.failovers = 0
	return s
}

func (s *quorumSim) ready() (list []*proc) {
	for _, p := range s.State.PlacementsOf("db") {
		if x := s.hosts[p.Host].procs[p.Key()]; x != nil && x.ready(s.now) {
			list = append(list, x)
		}
	}
	return list
}

func (s *quorumSim) wait(seconds int) {
	for range seconds {
		if ready := s.ready(); len(ready) > 0 && !slices.Contains(ready, s.primary) {
			s.primary, s.failovers = ready[s.rnd.IntN(len(ready))], s.failovers+1
			s.say("%s is primary", s.primary.p.Key())
		}
		for _, x := range s.ready() {
			if x.selected = "standby"; x == s.primary {
				x.selected = "primary"
			}
		}
		s.tick()
	}
}

func (s *quorumSim) kill(h *simHost) {
	h.dead, h.since, h.procs = true, s.now, map[CopyKey]*proc{}
	s.say("%s dies", h.name)
}

func (s *quorumSim) status() AppStatus { return Status(s.State, s.observe())[0] }

// end demands a steady app, whose copies have the numbers 0 to count-1 if it has peers.
func (s *quorumSim) end(name any) {
	s.T.Helper()
	if st := s.status(); st.State != AppSteady || st.Needed() != "" {
		s.mistake("db is %s: %s", st.State, st.Why)
	}
	for i, p := range s.State.PlacementsOf("db") {
		if p.N != i && s.App("db").Spec.HasPeers() {
			s.mistake("%s has no address", p.Key())
		}
	}
	if len(s.mistakes) > 0 {
		s.T.Fatalf("%v:\n%s\n\n%s", name, strings.Join(s.log, "\n"), strings.Join(s.mistakes, "\n"))
	}
}

// checkMinReady: no decision takes the ready copies below update.min_ready, or gives peers a surge copy.
func (s *sim) checkMinReady(c *UpdatePlacements, obs Observations) {
	for a := range s.State.AppEntries() {
		if a.Spec.Update.MinReady == 0 {
			continue
		}
		ready := func(state *State) (n int) {
			for _, p := range state.PlacementsOf(a.Spec.Name) {
				h := obs.Hosts[p.Host]
				o := h.Copies[p.Key()]
				n += countIf(!p.Surge && h.Alive && h.ReportAge < MissedReport && o.Ready && o.Generation == p.Generation)
			}
			return n
		}
		next, _ := s.State.Apply(s.Index+1, Command{Place: c})
		if before, after := ready(s.State), ready(next); after < min(before, a.Spec.Update.MinReady) {
			s.mistake("%s: %d of %d ready copies are left, and min_ready is %d", a.Spec.Name, after, before, a.Spec.Update.MinReady)
		}
		if a.Spec.HasPeers() && slices.ContainsFunc(c.Put, func(p Placement) bool { return p.App == a.Spec.Name && p.Surge }) {
			s.mistake("%s has peers and gets a surge copy", a.Spec.Name)
		}
	}
}

// TestMinReadyHoldsUnderRandomFaults mixes all disruptions with lost hosts. Each must end by itself once the hosts are back.
func TestMinReadyHoldsUnderRandomFaults(t *testing.T) {
	for _, seed := range seeds(t, 60) {
		count, least := 4, 2+seed/4%2
		shape := func(a *intent.App) {
			switch a.Update.Parallel = 1 + seed%3; seed % 4 {
			case 0:
				ownData(a)
			case 1:
				a.Ports["pg"] = intent.Port{}
			case 2:
				a.Ports["pg"], a.Count, a.PerHost = intent.Port{}, nil, true
			}
		}
		s := newQuorumSim(t, seed, 5, replicas(count, least, "first", shape))
		for i := range 25 {
			switch h := s.hosts[s.names[s.rnd.IntN(5)]]; s.rnd.IntN(8) {
			case 0:
				s.kill(h)
			case 1, 2:
				s.revive(h)
				s.Must(Command{SetDrain: &SetDrain{Host: h.name, Drain: DrainNone}})
			case 3:
				s.say("user: drain %s", h.name)
				s.Apply(Command{SetDrain: &SetDrain{Host: h.name, Drain: DrainDraining, MayStop: true}})
			case 4:
				s.Apply(Command{RestartApp: &RestartApp{App: "db"}})
			case 5:
				s.Apply(Command{MoveCopy: &MoveCopy{App: "db", N: s.rnd.IntN(count), Host: h.name, Paced: i%2 == 0}})
			default:
				count = least + 1 + s.rnd.IntN(2)
				app := replicas(count, least, fmt.Sprint(i), shape)
				app.Run.Env["GOES"] = []string{"well", "slow", "bad"}[s.rnd.IntN(3)]
				s.say("user: apply count %d %v", count, app.Run.Env)
				s.Put(app)
			}
			s.wait(s.rnd.IntN(12))
		}
		for _, name := range s.names {
			s.revive(s.hosts[name])
			s.Must(Command{SetDrain: &SetDrain{Host: name, Drain: DrainNone}})
		}
		s.wait(200)
		s.end(seed)
	}
}

func TestUpdateCausesOnlyOneRoleFailover(t *testing.T) {
	for _, seed := range seeds(t, 40) {
		count := 3 + seed%2*2
		pace := func(a *intent.App) { a.Update.Parallel = 1 + seed/6%3 }
		s := newQuorumSim(t, seed, 1, replicas(count, 1, "first", pace))
		s.addHost("h2", "a")
		s.wait(2)
		switch seed % 3 {
		case 0:
			s.Put(replicas(count, 1, "second", pace))
		case 1:
			s.Must(Command{RestartApp: &RestartApp{App: "db"}})
		case 2:
			s.Must(Command{SetDrain: &SetDrain{Host: "h1", Drain: DrainDraining}})
		}
		s.wait(1)
		s.primary = s.ready()[0] // a switchover to the copy that would be next
		for i := 0; i < 80 && s.primary.ready(s.now); i++ {
			s.wait(1)
		}
		if others := len(s.ready()); others != count-1 {
			s.mistake("the primary stops beside %d ready copies", others)
		}
		if s.wait(40); s.failovers != 1 {
			s.mistake("%d failovers", s.failovers)
		}
		s.end(seed)
	}
}

func TestChangeBlockedByMinReadyIsExplainedAndResumes(t *testing.T) {
	for name, c := range map[string]Command{
		"update":  {PutIntents: &PutIntents{Intents: intent.Intents{Apps: []intent.App{replicas(3, 2, "second", ownData)}}}},
		"restart": {RestartApp: &RestartApp{App: "db"}},
		"move":    {MoveCopy: &MoveCopy{App: "db", Host: "h4"}},
		"drain":   {SetDrain: &SetDrain{Host: "h1", Drain: DrainDraining, MayStop: true}},
	} {
		s := newQuorumSim(t, 1, 4, replicas(3, 2, "first", ownData))
		first := s.ready()[0]
		s.kill(s.hosts["h3"])
		s.wait(10)
		s.Must(c)
		s.wait(40)
		const want = "update.min_ready of db is 2, and 1 copy would be left ready; bring back host h3 with db/2, or lower min_ready"
		if st := s.status(); !strings.HasSuffix(st.Why, want) || st.Ready != 2 || st.Rollout.Reason != "" {
			s.mistake("status: %+v", st)
		}
		s.revive(s.hosts["h3"])
		if s.wait(50); !first.gone {
			s.mistake("it did not go on")
		}
		s.Must(Command{SetDrain: &SetDrain{Host: "h1", Drain: DrainNone}})
		s.wait(10)
		s.end(name)
	}
}

func TestMinReadyDoesNotBlockTheRollbackOfAHungUpdate(t *testing.T) {
	s := newQuorumSim(t, 1, 3, replicas(3, 2, "first", ownData))
	s.Put(replicas(3, 2, "second", ownData, func(a *intent.App) { a.Run.Env["GOES"] = "hang" }))
	s.wait(1)
	s.kill(s.hosts[s.primary.p.Host])
	s.wait(10)
	s.Must(Command{Rollback: &Rollback{App: "db"}})
	if s.wait(10); len(s.ready()) != 2 {
		t.Errorf("%+v", s.status())
	}
}

func TestMoveOfColocatedAppsIsBlockedIfTooFewCopiesWouldStayReady(t *testing.T) {
	shared := func(a *intent.App) { a.Volumes = map[string]intent.Volume{"data": {Shared: true, Path: "/data"}} }
	s := newQuorumSim(t, 1, 2, replicas(2, 1, "first", shared))
	s.Must(Command{MoveCopy: &MoveCopy{App: "db", Host: "h2"}})
	s.wait(20)
	if st := s.status(); st.Ready != 2 || st.Group.Host != "h1" || !strings.Contains(st.Needed(), "its group stops as a whole") {
		t.Errorf("%+v", st)
	}
}

func TestCopiesAreRenumberedFromZeroWhenAnAppBecomesACluster(t *testing.T) {
	plain := func(a *intent.App) { a.Ports["pg"] = intent.Port{} }
	for _, data := range []bool{false, true} {
		s := newQuorumSim(t, 1, 4, replicas(3, 2, "first", plain))
		s.Must(Command{SetDrain: &SetDrain{Host: "h1", Drain: DrainDraining}})
		if s.wait(20); s.status().Copies[2].ID != "db/3" {
			t.Fatalf("%+v", s.status())
		}
		if data {
			s.Put(replicas(3, 2, "first", plain, ownData))
			s.Refuse(RejectInvalid, Command{PutIntents: &PutIntents{Intents: intent.Intents{Apps: []intent.App{replicas(3, 2, "first", ownData)}}}})
			continue
		}
		s.Put(replicas(3, 2, "first"))
		s.wait(50)
		s.end("peers")
	}
}

func TestPlanReportsHowManyCopiesStayReady(t *testing.T) {
	s := newQuorumSim(t, 1, 3, replicas(3, 0, "first", ownData))
	for _, c := range []struct {
		least         int
		version, lose string
		want          string
	}{
		{0, "second", "", ""},
		{2, "first", "h3", ""},
		{2, "second", "", "db: 2 of 3 copies stay ready during the update"},
		{0, "second", "h3", "db: 1 of 3 copies stay ready during the update, with 1 down already; update.min_ready can make it wait"},
		{2, "second", "h3", "db: 2 of 3 copies stay ready: the update waits until more than update.min_ready = 2 are"},
	} {
		put := &PutIntents{Intents: intent.Intents{Apps: []intent.App{replicas(3, c.least, c.version, ownData)}}}
		if got := fmt.Sprint(Plan(s.State, s.observe(), WhatIf{Put: put, Lose: strings.Fields(c.lose)}).Ready); got != "["+c.want+"]" {
			t.Errorf("%+v: %s", c, got)
		}
	}
}

// TestRollingRebootKeepsAnAppsQuorumAndWaitsForItsPrimary restarts the app in the middle of a reboot. An election takes longer than a boot.
func TestRollingRebootKeepsAnAppsQuorumAndWaitsForItsPrimary(t *testing.T) {
	for _, seed := range seeds(t, 12) {
		s := newRebootSim(t, uint64(seed), 3)
		app := replicas(3, 2, "first")
		if app.Update.Deadline = intent.Minute; seed%2 == 0 {
			ownData(&app)
		}
		s.Put(app)
		s.run(time.Minute)
		home := s.hosts[countIf(s.leader == s.hosts[0])]
		primary, vacant, phase := s.running(home, "db")[0], 0, HostStopping
		primary.selected = "primary"
		for s.begin(); s.State.Maintenance().Active(); {
			before := s.State.Maintenance()
			if before.Phase == phase && len(before.Done) == 1 {
				s.Must(Command{RestartApp: &RestartApp{App: "db"}})
				phase = HostFinished
				for _, p := range s.State.PlacementsOf("db") {
					if app.KeepsData() && p.Host != before.Host && WhyMinReadyBlocksStop(s.State, s.observe(), p.Key()) == "" {
						s.fatalf("seed %d: a reflex may take %s while %s goes down", seed, p.Key(), before.Host)
					}
				}
			}
			s.tick()
			if ready := s.ready("db"); ready["h1"]+ready["h2"]+ready["h3"] < 2 {
				s.fatalf("seed %d: ready are %v", seed, ready)
			}
			if len(s.State.Maintenance().Done) > len(before.Done) && vacant > 0 && len(before.Selected) > 0 {
				s.fatalf("seed %d: %s is finished without a primary", seed, before.Host)
			}
			if vacant += countIf(primary.goneAt > 0); vacant > 200 {
				for _, h := range s.hosts {
					if list := s.running(h, "db"); len(list) == 1 && vacant > 0 {
						primary, list[0].selected, vacant = list[0], "primary", 0
					}
				}
			}
		}
		if m := s.State.Maintenance(); m.Outcome != MaintenanceDone || m.Done[0] == home.name {
			s.fatalf("seed %d: %s after %v; the primary was on %s", seed, cmp.Or(m.Why, "done"), m.Done, home.name)
		}
		if s.run(time.Minute); len(s.ready("db")) != 3 {
			s.fatalf("seed %d: the copies are on %v", seed, s.ready("db"))
		}
	}
}
