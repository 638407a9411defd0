package decide

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/packages/image"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

func TestLiveProgramSeesHostStatesAndOnlyPermittedApps(t *testing.T) {
	d := newDesk(t, intent.LiveLimits{})
	d.Enrol("h4")
	d.Put(app("mine", 2), app("other", 1))
	d.Must(state.Command{SetDrain: &state.SetDrain{Host: "h2", Drain: topology.DrainDraining}})
	d.obs.Hosts["h3"] = state.HostObs{Reported: true, ReportAge: time.Minute, HostFacts: state.HostFacts{Labels: map[string]string{"gpu": "a"}}}
	d.obs.Hosts["h4"] = state.HostObs{Alive: true, Joining: true}
	view := BuildMeshView(MeshViewInputs{
		State: d.State, Obs: d.obs, Vitals: func(string) *intent.Vitals { return nil },
		Rights: topology.Rights{Can: topology.CanWrite, Apps: []string{"mine"}},
	})
	on := func(host string) intent.Sample { return intent.Sample{Labels: map[string]string{"host": host}} }
	SamplesByQuery{
		{Topic: intent.TopicSense, Name: "s"}:             {on("h1"), on("h3")},
		{Topic: intent.TopicSense, Name: "s", Host: "h1"}: {on("h1")},
		{Topic: intent.TopicCPU, App: "mine"}:             {on("h1")},
		{Topic: intent.TopicRequests, App: "mine"}:        {{Value: 7}}, // needs no ready copy
		{Topic: intent.TopicRequests, App: "other"}:       {{Value: 8}},
	}.AddTo(&view)
	got := fmt.Sprint(view.Hosts, view.Apps, len(view.Senses["s"]))
	if want := "map[h1:{up map[] <nil>} h2:{draining map[] <nil>} h3:{lost map[gpu:a] " +
		"<nil>}] map[mine:{2 0 pending [] [] map[] [{map[] 7 <nil> }] []}] 1"; got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

func randomView(rng *rand.Rand) intent.ViewData {
	view := intent.ViewData{
		Time: time.Unix(int64(rng.IntN(400)), 0), Hosts: map[string]intent.HostData{}, Apps: map[string]intent.AppData{}, Senses: map[string][]intent.Sample{},
	}
	sample := func(host string) []intent.Sample {
		return []intent.Sample{{Labels: map[string]string{"host": host}, Value: float64(rng.IntN(3)), Rate: new(float64(rng.IntN(3)))}}[:min(1, rng.IntN(9))]
	}
	for _, name := range []string{"x", "y"}[:1+rng.IntN(2)] {
		view.Hosts[name] = intent.HostData{
			State:  []intent.HostState{intent.HostUp, intent.HostUp, intent.HostDrained, intent.HostLost}[rng.IntN(4)],
			Labels: map[string]string{"k": fmt.Sprint(rng.IntN(2)), "l": fmt.Sprint(rng.IntN(2))}, Vitals: &intent.Vitals{CPU: float64(rng.IntN(2))},
		}
		view.Apps[name] = intent.AppData{
			Wanted: rng.IntN(2), Ready: rng.IntN(2), Rollout: fmt.Sprint(rng.IntN(2)), CPU: sample(name),
			Memory: sample(name), Metrics: map[string][]intent.Sample{"m": sample(name)},
			Requests: []intent.Sample{{Value: 3}}, Latency: []intent.Sample{{Labels: map[string]string{"percentile": "95"}, Value: 0.1}},
		}
		view.Senses["s"] = append(view.Senses["s"], sample(name)...)
	}
	return view
}

// calls holds each way to read a view.
var calls = []func(intent.View) any{
	func(v intent.View) any { return v.Time(time.Minute) },
	func(v intent.View) any { return v.Time(90 * time.Second) },
	func(v intent.View) any { return len(v.Hosts()) },
	func(v intent.View) any { return len(v.LostHosts()) },
	func(v intent.View) any { return v.Host("y").Exists() },
	func(v intent.View) any { return v.Host("y").State() },
	func(v intent.View) any { return v.Host("x").Label("k") },
	func(v intent.View) any { return v.Host("x").Labels() },
	func(v intent.View) any { return v.Host("y").Vitals() },
	func(v intent.View) any { return v.Host("y").Sense("s").Sum() },
	func(v intent.View) any { return v.Sense("s").Max() },
	func(v intent.View) any { return len(v.Apps()) },
	func(v intent.View) any { return v.App("y").Exists() },
	func(v intent.View) any { return v.App("y").Wanted() },
	func(v intent.View) any { return v.App("x").Ready() },
	func(v intent.View) any { return v.App("x").Rollout() },
	func(v intent.View) any { return v.App("x").CPU().Sum() },
	func(v intent.View) any { return v.App("y").Memory().Known() },
	func(v intent.View) any { return v.App("x").Metric("m").Sum() },
	func(v intent.View) any { return v.App("x").Rate("m").Sum() },
	func(v intent.View) any { return v.App("x").Metric("m").Samples() },
	func(v intent.View) any { return v.App("x").Requests().Sum() },
	func(v intent.View) any { return v.App("y").Latency(intent.P95).Max() },
	func(v intent.View) any {
		var out []any
		for _, h := range v.Hosts() {
			out = append(out, h.State(), h.Label("l"), h.Vitals(), h.Sense("s").Known())
		}
		for _, a := range v.Apps() {
			out = append(out, a.Ready())
		}
		return out
	},
}

// TestLiveProgramGivesTheSameOutputFromOnlyTheValuesItRead: a program whose restricted view stays the same need not run,
// and a record is enough for a replay.
func TestLiveProgramGivesTheSameOutputFromOnlyTheValuesItRead(t *testing.T) {
	for _, seed := range tiertest.Seeds(t, 5000) {
		rng := rand.New(rand.NewPCG(seed, 0))
		chosen := rng.Perm(len(calls))[:1+rng.IntN(3)]
		eval := func(view intent.ViewData) (text string, out intent.Output) {
			out, _ = intent.Eval(func(_ *intent.Mesh, now intent.View) {
				for _, i := range chosen {
					text += fmt.Sprint(calls[i](now), ";")
				}
			}, view)
			if len(out.Missing) > 0 {
				text = fmt.Sprint(out.Missing)
			}
			return text, out
		}
		view := randomView(rng)
		want, out := eval(view)
		record, err := DecodeProgramRun(ProgramRun{View: Restrict(view, out.Reads)}.Encode())
		if got, _ := eval(record.View); err != nil || got != want {
			t.Fatalf("seed %d, reads %v: got %s, want %s; %v", seed, out.Reads, got, want, err)
		}
	}
}

func TestLiveProgramInputHashIgnoresValuesTheProgramDoesNotRead(t *testing.T) {
	reads := []intent.Read{
		{Topic: intent.TopicHosts}, {Topic: intent.TopicLabel, Name: "gpu"}, {Topic: intent.TopicTime, Every: intent.Hour},
		{Topic: intent.TopicWanted, App: "a"}, {Topic: intent.TopicRate, App: "a", Name: "m"},
	}
	view := func(n int) intent.ViewData {
		return intent.ViewData{
			Time: time.Unix(int64(n), 0),
			Hosts: map[string]intent.HostData{
				"h": {State: []intent.HostState{"up", "drained"}[n], Labels: map[string]string{"gpu": "a", "zone": fmt.Sprint(n)}, Vitals: &intent.Vitals{CPU: float64(n)}},
			},
			Apps: map[string]intent.AppData{"a": {Ready: n, Metrics: map[string][]intent.Sample{"m": {{Value: float64(n), Rate: new(1.0)}}}}, fmt.Sprint("b", n): {}},
		}
	}
	if a, b := Restrict(view(0), reads), Restrict(view(1), reads); Hash(a) != Hash(b) {
		t.Errorf("%+v differs from %+v", a, b)
	}
}

func TestAveragingCPUSamplesKeepsTheirSum(t *testing.T) {
	view := intent.ViewData{Apps: map[string]intent.AppData{"a": {Ready: 4, CPU: []intent.Sample{{Value: 1}, {Value: 2}}}}}
	if AverageCPUOverReadyCopies(view); len(view.Apps["a"].CPU) != 4 || view.Apps["a"].CPU[3].Value != 0.75 {
		t.Errorf("got %+v", view.Apps["a"].CPU)
	}
}

func TestReasonOfAProgramRunNamesTheChangedInputs(t *testing.T) {
	record := func(because string, minute int64, h2 intent.HostState) ProgramRun {
		view := intent.ViewData{Time: time.Unix(60*minute, 0).UTC(), Hosts: map[string]intent.HostData{"h2": {State: h2}}}
		return ProgramRun{View: view, Output: intent.Output{Because: map[string]string{"w": because}}}
	}
	p := state.Program{Decisions: []state.LiveDecision{{Index: 1, Record: record("jobs was 1", 0, "").Encode()}}}
	for _, c := range []struct {
		now  ProgramRun
		to   int
		want string
	}{
		{record("jobs was 9", 1, ""), 9, "jobs was 9"},
		{record("jobs was 1", 1, ""), 9, "the time was 00:01:00 UTC"},
		{record("jobs was 1", 1, ""), 1, "jobs was 1"},
		{record("jobs was 1", 1, intent.HostLost), 9, "host h2 is lost"},
		{record("a\x1b[2J\nb", 0, ""), 9, "a [2J b"},
	} {
		if got := newChangeExplainer(ChangeRequest{Program: p, Run: c.now}).explain(topology.LiveChange{
			Kind: intent.ChangeApp, Name: "w", From: 5, To: c.to,
		}); got != c.want {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
}

func TestPackageAndImageNamesResolveToTheirPinnedDigests(t *testing.T) {
	layers := map[string][]string{"amd64": {someDigest}}
	pins := []topology.Pin{{Source: "package ./w", Digest: someDigest}, {Source: "image db:1", Digest: someDigest, Layers: layers}}
	read := func(string) (image.Image, error) {
		return image.Image{Platforms: []image.Platform{{Config: image.Config{User: "70"}}}}, nil
	}
	in := intent.Intents{Apps: []intent.App{{Name: "w", Run: intent.Run{Artifact: "./w"}}, {Name: "db", Run: intent.Run{Image: "db:1"}}}}
	out, err := ResolvePinnedDigests(in, pins, read)
	if err != nil || len(out.LocalArtifacts()) > 0 || out.Apps[0].Run.User != "70" || in.Apps[0].Run.Artifact != "./w" {
		t.Errorf("got %+v, %v", out, err)
	}
	if _, err := ResolvePinnedDigests(intentsOf(intent.App{Name: "db", Run: intent.Run{Image: "db:2"}}),
		pins, read); err == nil || !strings.Contains(err.Error(), "m.Pin") {
		t.Errorf("an image without a pin: %v", err)
	}
	if _, err := ResolvePinnedDigests(intent.Intents{BackupTargets: []intent.BackupTarget{{Name: "x"}}}, pins, read); err == nil {
		t.Error("a live program has declared a backup target")
	}
}

func FuzzDecodeRecord(f *testing.F) {
	f.Add(ProgramRun{View: randomView(rand.New(rand.NewPCG(1, 0)))}.Encode())
	f.Fuzz(func(_ *testing.T, data []byte) {
		if r, err := DecodeProgramRun(data); err == nil {
			Restrict(r.View, r.Output.Reads)
		}
	})
}
