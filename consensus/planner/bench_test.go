package planner

import (
	"fmt"
	"syscall"
	"testing"
	"time"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// bigMesh is a converged mesh.
func bigMesh(t testing.TB, hosts, apps, copies int) (*State, Observations) {
	w := NewWorld(t)
	obs := Observations{Settled: true, Hosts: map[string]HostObs{}}
	for i := range hosts {
		name := fmt.Sprintf("h%04d", i)
		w.Enrol(name)
		obs.Hosts[name] = HostObs{
			Alive: true, Reported: true,
			HostFacts: HostFacts{SliceIndex: UpToDate, CPU: 16, Memory: 64 << 30, PortMin: 20000, PortMax: 29999, Labels: map[string]string{"zone": string(rune('a' + i%3)), "rack": fmt.Sprint(i % 40)}},
		}
	}
	for i := range apps {
		w.Put(NewApp(fmt.Sprintf("app-%03d", i), copies, func(a *intent.App) {
			a.Ports = map[string]intent.Port{"http": {}}
			a.Resources = intent.Resources{CPU: 0.5, Memory: 256 * intent.MiB}
			a.Place.Require = []string{"zone != 'c'"}
			a.Place.Spread = "rack"
		}))
	}
	for range 100 {
		d := Decide(w.State, obs)
		if len(d.Commands) == 0 {
			return w.State, obs
		}
		for _, c := range d.Commands {
			w.Must(c)
		}
		well(w.State, obs)
	}
	t.Fatal("the mesh does not converge")
	return nil, obs
}

// well has every host report that its copies are as they should be.
func well(s *State, obs Observations) {
	for name, o := range obs.Hosts {
		o.Copies = map[CopyKey]CopyObs{}
		for _, p := range s.PlacementsOn(name) {
			if p.Stopped {
				o.Copies[p.Key()] = CopyObs{CopyFacts: CopyFacts{Generation: p.Generation, State: CopyStopped}}
				continue
			}
			o.Copies[p.Key()] = CopyObs{
				CopyFacts: CopyFacts{Version: p.Version, Generation: p.Generation, State: CopyRunning, Ready: true},
				ReadyFor:  time.Hour, Age: time.Hour,
			}
		}
		obs.Hosts[name] = o
	}
}

func BenchmarkDecideSteady(b *testing.B) {
	s, obs := bigMesh(b, 1000, 100, 50)
	for b.Loop() {
		if d := Decide(s, obs); len(d.Commands) > 0 {
			b.Fatal("not steady")
		}
	}
}

// BenchmarkRollSettingsSteady is what a host block adds to each step of BenchmarkDecideSteady.
func BenchmarkRollSettingsSteady(b *testing.B) {
	w := NewWorld(b)
	obs := Observations{Settled: true, Hosts: map[string]HostObs{}}
	w.Must(Command{SetLevel: &RaiseFeatureLevel{Level: LineageLevel}})
	w.Must(Command{
		PutIntents: &PutIntents{
			Intents: intent.Intents{Hosts: []intent.Host{{Name: intent.AllHosts, Labels: map[string]string{"site": "lyon"}, HostPaths: []string{"/srv"}}}},
		},
	})
	for i := range 1000 {
		name := fmt.Sprintf("h%04d", i)
		w.Enrol(name)
		obs.Hosts[name] = HostObs{Alive: true, Reported: true, HostFacts: HostFacts{Settings: &SettingsReport{}}}
		w.Must(Command{GiveSettings: &SendSettingsToHost{Host: name}})
		w.Must(Command{GiveSettings: &SendSettingsToHost{Host: name, Done: true}})
	}
	for b.Loop() {
		if d := PlanHostSettingsRollout(w.State, obs, nil); d.Give != nil {
			b.Fatal("not steady")
		}
	}
}

func BenchmarkDecidePlaceMany(b *testing.B) {
	s, obs := bigMesh(b, 1000, 0, 0)
	for i := range 100 {
		s, _ = s.Apply(s.Revision()+1, Command{PutIntents: &PutIntents{Intents: intent.Intents{Apps: []intent.App{
			NewApp(fmt.Sprintf("app-%03d", i), 50, func(a *intent.App) { a.Ports = map[string]intent.Port{"http": {}} }),
		}}}})
	}
	for b.Loop() {
		if d := Decide(s, obs); len(d.Commands[0].Place.Put) != maxOps {
			b.Fatal("not a full batch")
		}
	}
}

// BenchmarkDeploy places two copies a host, maxOps in each decision.
func BenchmarkDeploy(b *testing.B) {
	for _, hosts := range []int{500, 5000} {
		b.Run(fmt.Sprint(hosts), func(b *testing.B) {
			s, obs := bigMesh(b, hosts, 0, 0)
			s, _ = s.Apply(s.Revision()+1, Command{PutIntents: &PutIntents{Intents: intent.Intents{Apps: []intent.App{
				NewApp("web", 2*hosts, func(a *intent.App) { a.Place.Spread = "zone" }),
			}}}})
			for b.Loop() {
				for s := s; len(s.Placements()) < 2*hosts; {
					s, _ = s.Apply(s.Revision()+1, Decide(s, obs).Commands[0])
				}
			}
			b.ReportMetric(float64(b.Elapsed().Microseconds())/float64(b.N*2*hosts), "µs/copy")
		})
	}
}

func BenchmarkStatus(b *testing.B) {
	s, obs := bigMesh(b, 1000, 100, 50)
	for b.Loop() {
		Status(s, obs)
	}
}

func BenchmarkApplyPlace(b *testing.B) {
	s, _ := bigMesh(b, 1000, 100, 50)
	p := s.Placements()[0]
	for b.Loop() {
		_, r := s.Apply(s.Revision()+1, Command{Place: &UpdatePlacements{Put: []Placement{p}}})
		if r.Err != nil {
			b.Fatal(r.Err)
		}
	}
}

// processCPU returns the CPU time so far. Unlike the clock, it does not depend on other programs.
func processCPU(t *testing.T) time.Duration {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		t.Fatal(err)
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

// The leader decides after every report: on a mesh of 1,000 hosts that must
// stay far from a second even on a slow machine.
func TestDecideIsFastEnough(t *testing.T) {
	tiertest.Slow(t, "builds a large mesh")
	s, obs := bigMesh(t, 1000, 100, 50)
	if n := len(s.Placements()); n != 5000 {
		t.Fatalf("%d placements", n)
	}
	const decisions = 10
	before := processCPU(t)
	for range decisions {
		Decide(s, obs)
	}
	if per := (processCPU(t) - before) / decisions; per > time.Second {
		t.Errorf("a decision takes %s", per)
	}
}
