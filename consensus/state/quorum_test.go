package state_test

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/ganglion-mesh/ganglion/consensus/planner"
	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

// obedient returns the observations of hosts that run their assignments without a fault.
func obedient(s *State) Observations {
	obs := Observations{Hosts: map[string]HostObs{}, Settled: true, Now: noon}
	for _, h := range s.Hosts() {
		assigned := s.AssignmentsOf(h.Name)
		o := HostObs{
			Alive: true, Reported: true,
			HostFacts: HostFacts{Kernel: "boot", CPU: 64, Memory: 1 << 40, PortMin: 20000, PortMax: 20100, SliceIndex: assigned.Index},
			Copies:    map[CopyKey]CopyObs{},
		}
		for _, a := range assigned.Assignments {
			c := CopyObs{CopyFacts: CopyFacts{Generation: a.Placement.Generation, Version: a.Placement.Version, State: CopyStopped}}
			if !a.Placement.Stopped {
				c.State, c.Ready, c.ReadyFor, c.Age = CopyRunning, true, time.Hour, time.Hour
			}
			o.Copies[a.Placement.Key()] = c
		}
		obs.Hosts[h.Name] = o
	}
	return obs
}

func survivorOf(s *State, h Host) Survivor {
	out := Survivor{Name: h.Name, ID: h.ID, Assignments: s.AssignmentsOf(h.Name)}
	for _, a := range s.Apps() {
		if x, ok := s.Services().Of(a.Spec.Name); ok {
			out.Services = append(out.Services, x)
		}
	}
	return out
}

// drawChange returns a command that a user might give. The name of an app decides its kind.
func drawChange(t *rapid.T, s *State) Command {
	app := rapid.SampledFrom([]string{"web", "api", "db", "one", "each", "job"}).Draw(t, "app")
	host := rapid.SampledFrom([]string{"h1", "h2", "h3", "h4", "h5"}).Draw(t, "host")
	switch rapid.IntRange(0, 13).Draw(t, "change") {
	case 0:
		return Command{DeleteApp: &DeleteApp{Name: app}}
	case 1:
		return Command{SetRunning: &SetRunning{App: app, Stopped: rapid.Bool().Draw(t, "stopped")}}
	case 2:
		return Command{RestartApp: &RestartApp{App: app}}
	case 3:
		return Command{EnrolHost: &EnrolHost{Name: host, ID: fmt.Sprint(host, "-", s.Revision())}}
	case 4:
		h, _ := s.Host(host)
		return Command{RemoveHost: &RemoveHost{Name: host, ID: h.ID}}
	case 5:
		return Command{SetDrain: &SetDrain{Host: host, Drain: rapid.SampledFrom([]Drain{DrainNone, DrainDraining}).Draw(t, "drain")}}
	case 6:
		return Command{MoveCopy: &MoveCopy{App: app, Host: host, Empty: app == "db"}}
	case 7:
		return Command{Rollback: &Rollback{App: app}}
	}
	spec := NewApp(app, rapid.IntRange(1, 3).Draw(t, "count"), func(a *intent.App) {
		a.Run.Command = []string{"run", rapid.SampledFrom([]string{"1", "2", "3"}).Draw(t, "version")}
		a.Ports = map[string]intent.Port{"p": {}}
		a.Singleton, a.PerHost, a.Once = app == "one", app == "each", app == "job"
		if a.Singleton || a.PerHost || a.Once {
			a.Count = nil
		}
		if app == "db" {
			a.Volumes = map[string]intent.Volume{"data": {Mirror: &intent.Mirror{}}}
		}
	})
	return Command{PutIntents: &PutIntents{Intents: intent.Intents{Apps: []intent.App{spec}}}}
}

// However far the log lags, the survivors keep their copies, data and mirrors, every index rises,
// and the leader can go on from the result.
func TestQuorumRecoveryKeepsCopiesAndDataOfSurvivingHosts(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		w := NewWorld(t)
		w.Must(Command{SetLevel: &RaiseFeatureLevel{Level: Level}})
		w.Enrol("h1", "h2", "h3")
		s, index := w.State, w.Index
		past := []*State{s}
		apply := func(c Command) (r Result) {
			index++
			s, r = s.Apply(index, s.FillInComputedFields(c))
			past = append(past, s)
			return r
		}
		decide := func() {
			for _, c := range planner.Decide(s, obedient(s)).Commands {
				if r := apply(c); r.Err != nil {
					rt.Fatalf("the leader's %+v is rejected: %v", c, r.Err)
				}
			}
		}
		steady := func() bool { return len(planner.Decide(s, obedient(s)).Commands) == 0 }
		for range rapid.IntRange(5, 25).Draw(rt, "steps") {
			apply(drawChange(rt, s))
			for range rapid.IntRange(0, 3).Draw(rt, "decisions") {
				decide()
			}
		}
		for i := rapid.SampledFrom([]int{0, 50}).Draw(rt, "settling"); i > 0 && !steady(); i-- {
			decide()
		}
		wasSteady := steady()
		truth, log := s, rapid.SampledFrom(past).Draw(rt, "log")
		c := QuorumRecovery{Index: log.Revision()}
		for _, h := range truth.Hosts() {
			if rapid.Bool().Draw(rt, "lost") {
				c.Lost = append(c.Lost, h)
			} else {
				c.Survivors = append(c.Survivors, survivorOf(truth, h))
			}
		}
		if len(c.Survivors) == 0 {
			return
		}
		next, _, err := log.RebuildAfterQuorumLoss(c)
		if err != nil {
			rt.Fatal(err)
		}
		if next.Era() <= truth.Era() || RecoveryCountInLogIndex(next.Revision()) != 1 || len(next.Hosts()) != len(c.Survivors) {
			rt.Fatalf("era %d, revision %d, hosts %v", next.Era(), next.Revision(), next.Hosts())
		}
		for _, h := range c.Survivors {
			checkKept(rt, h, next)
		}
		s, index = next, next.Revision()
		for range 3 {
			decide()
			for _, l := range s.Leases() {
				if _, held := s.Host(l.Host); held {
					rt.Fatalf("%+v is granted before the grace has passed", l)
				}
			}
		}
		for _, was := range truth.Placements() {
			_, left := next.Host(was.Host)
			if is, _ := s.Placement(was.Key()); wasSteady && left && was.App != "one" && !was.Stopped && is.Generation != was.Generation {
				rt.Fatalf("the leader has changed %+v to %+v", was, is)
			}
		}
	})
}

func checkKept(t *rapid.T, h Survivor, next *State) {
	now := next.AssignmentsOf(h.Name)
	if len(now.Assignments) != len(h.Assignments.Assignments) {
		t.Fatalf("%s has %+v\nand had %+v", h.Name, now.Assignments, h.Assignments.Assignments)
	}
	for i, was := range h.Assignments.Assignments {
		is := now.Assignments[i]
		p, q := was.Placement, is.Placement
		if p.Key() != q.Key() || p.Generation != q.Generation || p.Version != q.Version || p.Stopped != q.Stopped || !maps.Equal(p.Ports, q.Ports) ||
			was.Created != is.Created || was.Data != is.Data || !slices.Equal(was.Spec.Run.Command, is.Spec.Run.Command) {
			t.Fatalf("%s has %+v\nand had %+v", h.Name, is, was)
		}
	}
	for _, was := range h.Assignments.Mirrors {
		if was.Holder.Host == h.Name && !slices.ContainsFunc(now.Mirrors, func(o MirrorOrder) bool { return o.Copy == was.Copy && o.Holder == was.Holder }) {
			t.Fatalf("%s has lost its mirror %+v", h.Name, was)
		}
	}
	for _, was := range h.Services {
		if is, _ := next.Services().Of(was.App); is.Slot != was.Slot {
			t.Fatalf("the address of %s has changed from slot %d to %d", was.App, was.Slot, is.Slot)
		}
	}
}

func TestQuorumRecoveryMustAccountForEveryHost(t *testing.T) {
	w := NewWorld(t)
	w.Enrol("h1", "h2", "h3")
	hosts := w.State.Hosts()
	_, _, err := w.State.RebuildAfterQuorumLoss(QuorumRecovery{Lost: hosts[2:], Survivors: []Survivor{survivorOf(w.State, hosts[0])}})
	if err == nil || !strings.HasSuffix(err.Error(), "ganglion recover --lost h2,h3") {
		t.Errorf("got %v", err)
	}
}

// A host keeps a value of a secret that the log lacks, and a singleton that still runs keeps its lease.
func TestQuorumRecoveryKeepsSecretsAndRunningLeases(t *testing.T) {
	w := NewWorld(t)
	w.Must(Command{SetLevel: &RaiseFeatureLevel{Level: Level}})
	w.Enrol("h1")
	log := w.State
	w.Must(Command{PutSecret: &PutSecret{Name: "pw", Value: SecretValue{Version: 1, ID: "id", Key: "key", Sealed: []byte("sealed")}}})
	w.Put(NewApp("one", 1, func(a *intent.App) {
		a.Count, a.Singleton, a.Secrets = nil, true, map[string]intent.Secret{"pw": {Version: 1}}
	}))
	for _, c := range planner.Decide(w.State, obedient(w.State)).Commands {
		w.Must(c)
	}
	h := survivorOf(w.State, w.State.Hosts()[0])
	h.Running = []CopyKey{{App: "one"}}
	next, _, err := log.RebuildAfterQuorumLoss(QuorumRecovery{Survivors: []Survivor{h}})
	if err != nil {
		t.Fatal(err)
	}
	if now := next.AssignmentsOf("h1"); len(now.Secrets) != 1 || len(now.Leases) != 1 ||
		!slices.Equal(now.Secrets, h.Assignments.Secrets) || !slices.Equal(now.Leases, h.Assignments.Leases) {
		t.Errorf("h1 has %+v\nand had %+v", now, h.Assignments)
	}
}

// The log lacks an app with peers, and only the host of its last copy survives.
func TestQuorumRecoveryKeepsCopyNumbersOfAClusteredApp(t *testing.T) {
	w := NewWorld(t)
	w.Must(Command{SetLevel: &RaiseFeatureLevel{Level: Level}})
	w.Enrol("h1", "h2", "h3")
	log, last := w.State, CopyKey{App: "db", N: 2}
	w.Put(NewApp("db", 3, func(a *intent.App) {
		a.Ports, a.Volumes = map[string]intent.Port{"pg": {Peers: true}}, map[string]intent.Volume{"data": {}}
	}))
	decide := func() {
		for _, c := range planner.Decide(w.State, obedient(w.State)).Commands {
			w.Must(c)
		}
	}
	decide()
	was, _ := w.State.Placement(last)
	host, _ := w.State.Host(was.Host)
	lost := slices.DeleteFunc(w.State.Hosts(), func(h Host) bool { return h.Name == was.Host })
	next, _, err := log.RebuildAfterQuorumLoss(QuorumRecovery{Survivors: []Survivor{survivorOf(w.State, host)}, Lost: lost})
	if err != nil {
		t.Fatal(err)
	}
	w.State, w.Index = next, next.Revision()
	for range 5 {
		decide()
	}
	running := slices.DeleteFunc(w.State.PlacementsOf("db"), func(p Placement) bool { return p.Stopped })
	if len(running) != 1 || running[0].Generation != was.Generation || running[0].N != last.N {
		t.Errorf("the copies that run are %+v, want only %+v", running, was)
	}
}
