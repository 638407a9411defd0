package live

import (
	"fmt"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/admit"
	"github.com/ganglion-mesh/ganglion/internal/live/decide"
	"github.com/ganglion-mesh/ganglion/internal/live/sandbox"
	"github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// BenchmarkEvaluation compares one evaluation at 1,000 hosts with one at 100: from the view, through
// the sandbox, to the command with its record. The mesh has a copy for each host.
func BenchmarkEvaluation(b *testing.B) {
	file, err := os.Open(tiertest.Program(b, "integration/liveprogram"))
	if err != nil {
		b.Fatal(err)
	}
	defer file.Close()
	exe := &executable{slots: make(chan struct{}, 1)}
	if exe.program, err = sandbox.Load(file); err != nil {
		b.Fatal(err)
	}
	defer exe.close()
	small, large := evaluation(b, exe, 100), evaluation(b, exe, 1000)
	for b.Loop() {
		var smalls, larges []time.Duration
		for range 21 {
			smalls, larges = append(smalls, small()), append(larges, large())
		}
		slices.Sort(smalls)
		slices.Sort(larges)
		ratio := float64(larges[10]) / float64(smalls[10])
		b.ReportMetric(smalls[10].Seconds()*1e3, "ms@100")
		b.ReportMetric(larges[10].Seconds()*1e3, "ms@1000")
		if b.ReportMetric(ratio, "ratio"); ratio > 15 {
			b.Errorf("ten times the hosts cost %.1f times as much; the bound is 15", ratio)
		}
	}
}

// evaluation returns a function that times one evaluation in a mesh.
func evaluation(b *testing.B, exe *executable, hosts int) func() time.Duration {
	w, obs := statetest.NewWorld(b), state.Observations{Settled: true, Hosts: map[string]state.HostObs{}}
	web := statetest.NewApp("web", hosts)
	w.Put(web)
	var place state.UpdatePlacements
	for n := range hosts {
		name := fmt.Sprintf("h%04d", n)
		w.Enrol(name)
		obs.Hosts[name] = state.HostObs{
			Alive: true, Reported: true,
			HostFacts: state.HostFacts{Labels: map[string]string{"zone": fmt.Sprint(n % 3), "rack": fmt.Sprint(n % 40)}},
		}
		place.Put = append(place.Put, state.Placement{App: "web", N: n, Host: name, Version: web.Version()})
	}
	for some := range slices.Chunk(place.Put, 100) {
		w.Must(state.Command{Place: &state.UpdatePlacements{Put: some}})
	}
	src := decide.MeshViewInputs{
		State: w.State, Obs: obs, Rights: topology.Rights{Can: topology.CanWrite},
		Vitals: func(string) *intent.Vitals { return &intent.Vitals{CPU: 0.5} },
	}
	program := state.Program{ProgramSpec: state.ProgramSpec{Set: "infra", Limits: intent.LiveLimits{}.WithDefaults()}}
	return func() time.Duration {
		begun, view := time.Now(), decide.BuildMeshView(src)
		out, err := exe.run(b.Context(), view)
		if err != nil {
			b.Fatal(err)
		}
		record := decide.ProgramRun{View: decide.Restrict(view, out.Reads), Output: out}
		in, err := admit.CheckIntents(out.Intents)
		v := new(decide.ChangeLimiter).FilterChanges(decide.ChangeRequest{State: w.State, Obs: obs, Program: program, Intents: in, Run: record}, begun)
		if err != nil || v.Put == nil || v.Put.Intents.Apps[0].Copies() != hosts || decide.Hash(record.View) == "" || record.Encode() == nil {
			b.Fatalf("%+v, %v", v, err)
		}
		return time.Since(begun)
	}
}
