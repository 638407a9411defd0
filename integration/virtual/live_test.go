package virtual

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/packages/artifact"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

// inProcess returns the Config.RunProgram for a live function, which also gets the host that runs it.
func inProcess(declare func(host string, m *intent.Mesh, now intent.View)) func(string, []byte, []byte) ([]byte, error) {
	return func(host string, _, text []byte) ([]byte, error) {
		view, err := intent.ParseView(text)
		if err != nil {
			return nil, err
		}
		out, err := intent.Eval(func(m *intent.Mesh, now intent.View) { declare(host, m, now) }, view)
		if err != nil && !errors.Is(err, intent.ErrMissing) {
			return nil, err
		}
		return json.Marshal(out)
	}
}

// applyLive declares the program infra, with a package that Config.RunProgram ignores.
func applyLive(t *testing.T, m *Mesh, limits intent.LiveLimits) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "program")
	if err := os.WriteFile(path, []byte("program"), 0o600); err != nil {
		t.Fatal(err)
	}
	pkg, err := artifact.PackPath(t.Context(), path)
	if err != nil {
		t.Fatal(err)
	}
	defer pkg.Close()
	h, digest := m.Leader(), string(pkg.Digest)
	content, err := pkg.Reader()
	err = errors.Join(err, h.PutArtifact(t.Context(), digest, pkg.Name, content, pkg.Size),
		h.Post(t.Context(), "/v1/artifacts/"+digest+"/spread", nil, struct{}{}, nil),
		h.Post(t.Context(), "/v1/live/infra", nil, api.LiveRequest{Binaries: map[string]string{runtime.GOARCH: digest}, Limits: limits}, nil))
	if err != nil {
		t.Fatal(err)
	}
}

func liveStatus(m *Mesh, hosts ...*Host) (st api.LiveStatus) {
	m.Await(time.Minute, "the status of the program", func(ctx context.Context) error { return m.Get(ctx, "/v1/live/infra", nil, &st, hosts...) })
	return st
}

func awaitHold(m *Mesh, kind topology.HoldKind, text string) {
	m.Await(time.Minute, "a hold of kind "+string(kind), func(context.Context) error {
		holds := liveStatus(m).Holds
		if !slices.ContainsFunc(holds, func(h topology.Hold) bool { return h.Kind == kind && strings.Contains(h.Why, text) }) {
			return fmt.Errorf("the holds are %+v", holds)
		}
		return nil
	})
}

// queue is an app whose metric jobs is the count that the workers should have.
type queue struct {
	jobs  atomic.Int64 // negative: the scrape fails
	asked atomic.Int64
}

func (q *queue) sample(string, peerapi.SampleRequest) peerapi.Samples {
	q.asked.Add(1)
	got := peerapi.CopySamples{Metrics: map[string][]intent.Sample{"jobs": {{Value: float64(q.jobs.Load())}}}}
	if q.jobs.Load() < 0 {
		got = peerapi.CopySamples{Failed: map[string]string{"jobs": "status 500"}}
	}
	return peerapi.Samples{Copies: map[string]peerapi.CopySamples{"queue/0": got}}
}

var queueApps = map[string]int{"queue": 1, "worker": 9}

func followQueue(_ string, m *intent.Mesh, now intent.View) {
	q := App("queue", 1)
	q.Ports = map[string]intent.Port{"metrics": {Scrape: "/metrics"}}
	m.App(q)
	m.App(App("worker", int(now.App("queue").Metric("jobs").Sum())))
}

// TestLiveProgramRateLimitsHoldAcrossLeaderChanges: the load changes at random, and leaders crash or are cut off. A
// leader that is cut off declares an app that must never exist.
func TestLiveProgramRateLimitsHoldAcrossLeaderChanges(t *testing.T) {
	tiertest.Slow(t, "takes seconds of CPU time for one history")
	const changes, lowerAfter = 6, time.Minute
	var deposedRuns atomic.Int64
	var lowered, limited int
	seeds(t, 3, func(t *testing.T, seed uint64) {
		var q queue
		var cutOff atomic.Value
		program := inProcess(func(host string, m *intent.Mesh, now intent.View) {
			if now.Time(time.Second); host == cutOff.Load() {
				deposedRuns.Add(1)
				m.App(App("deposed", 1))
			}
			followQueue(host, m, now)
		})
		Run(t, Config{Hosts: 3, Seed: seed, Live: queueApps, RunProgram: program, Sample: q.sample}, func(t *testing.T, m *Mesh) {
			m.Form()
			q.jobs.Store(2)
			applyLive(t, m, intent.LiveLimits{Changes: changes, LowerAfter: intent.Duration(lowerAfter)})
			rng, decisions := rand.New(rand.NewPCG(seed, 1)), map[uint64]api.LiveDecision{}
			type load struct {
				from, to time.Time
				jobs     int
			}
			var loads []load
			for range 24 {
				now := load{from: time.Now(), jobs: 1 + rng.IntN(8)}
				q.jobs.Store(int64(now.jobs))
				switch leader := m.Leader(); rng.IntN(4) {
				case 0:
					leader.Crash()
					Sleep(30 * time.Second)
					leader.Start()
				case 1:
					m.Isolate(leader)
					cutOff.Store(leader.Name)
					Sleep(30 * time.Second)
					cutOff.Store("")
					m.Heal()
				}
				Sleep(time.Duration(30+rng.IntN(60)) * time.Second)
				now.to = time.Now()
				loads = append(loads, now)
				st := liveStatus(m)
				for _, d := range st.Decisions {
					decisions[d.Index] = d
				}
				if slices.ContainsFunc(st.Holds, func(h topology.Hold) bool { return h.Kind == topology.HoldLimit }) {
					limited++
				}
			}
			indexes := slices.Sorted(maps.Keys(decisions))
			for i, index := range indexes {
				d := decisions[index]
				if i >= changes && d.Time.Sub(decisions[indexes[i-changes]].Time) < 10*time.Minute {
					t.Errorf("decision %d is change %d within ten minutes", index, changes+1)
				}
				for _, c := range d.Changes {
					// A load that begins in the last seconds is not measured yet.
					higher := func(l load) bool {
						return l.jobs > c.To && l.to.After(d.Time.Add(-lowerAfter)) && l.from.Before(d.Time.Add(-5*time.Second))
					}
					if c.To < c.From {
						lowered++
					}
					if c.Name == "deposed" || c.To < c.From && slices.ContainsFunc(loads, higher) {
						t.Errorf("decision %d at %s: %s: %s; the loads were %v", index, d.Time, c.Name, c, loads)
					}
				}
			}
			q.jobs.Store(9)
			Sleep(10 * time.Minute)
			m.AwaitReady(time.Minute, "worker", 9)
		})
	})
	if deposedRuns.Load() == 0 || lowered == 0 || limited == 0 {
		tiertest.TooFew(t, "%d runs of deposed leaders, %d lowerings, %d times at the limit", deposedRuns.Load(), lowered, limited)
	}
}

// TestIrrelevantChangesDoNotRerunALiveProgram: apps come and go, a host is drained and copies restart, while the
// program reads only a label.
func TestIrrelevantChangesDoNotRerunALiveProgram(t *testing.T) {
	tiertest.Slow(t, "takes seconds of CPU time for one history")
	var q queue
	var runs atomic.Int64
	program := inProcess(func(_ string, m *intent.Mesh, now intent.View) {
		runs.Add(1)
		for _, h := range now.Hosts() {
			if gpu := h.Label("gpu"); gpu != "" {
				m.App(App("model-"+gpu, 1))
			}
		}
	})
	Run(t, Config{
		Hosts: 3, Seed: 1, Surge: 2, Live: map[string]int{"model-a": 1},
		Labels: map[string]map[string]string{"h2": {"gpu": "a"}}, RunProgram: program, Sample: q.sample,
	}, func(t *testing.T, m *Mesh) {
		m.Form()
		applyLive(t, m, intent.LiveLimits{})
		m.AwaitReady(time.Minute, "model-a", 1)
		before := runs.Load()
		for n := range 6 {
			m.Apply(App("other", n+1))
			if err := m.Drain(t.Context(), "h3", n%2 == 1); err != nil {
				t.Fatal(err)
			}
			Sleep(10 * time.Minute)
		}
		if runs.Load() != before || q.asked.Load() != 0 {
			t.Errorf("%d runs and %d measurements in an hour", runs.Load()-before, q.asked.Load())
		}
		m.Host("h2").Crash()
		awaitHold(m, topology.HoldApproval, "remove app model-a")
	})
}

func TestAutoscaledAppKeepsItsCountWhileItsMetricIsMissing(t *testing.T) {
	var q queue
	Run(t, Config{Hosts: 1, Seed: 1, Live: queueApps, RunProgram: inProcess(followQueue), Sample: q.sample}, func(t *testing.T, m *Mesh) {
		m.Form()
		q.jobs.Store(4)
		applyLive(t, m, intent.LiveLimits{LowerAfter: 20 * intent.Second})
		m.AwaitReady(time.Minute, "worker", 4)
		q.jobs.Store(-1)
		awaitHold(m, topology.HoldMissing, "metric jobs of app queue: queue/0 on h1: status 500")
		Sleep(time.Minute)
		m.AwaitReady(time.Second, "worker", 4)
		q.jobs.Store(6)
		m.AwaitReady(10*time.Second, "worker", 6)
	})
}

// TestAutoscalingDoesNotScaleDownWhileAMetricsScrapeFails: the program falls back to one copy while its app is too busy for a scrape.
func TestAutoscalingDoesNotScaleDownWhileAMetricsScrapeFails(t *testing.T) {
	var q queue
	sample := func(host string, req peerapi.SampleRequest) peerapi.Samples {
		s := q.sample(host, req)
		s.Copies["queue/1"] = s.Copies["queue/0"]
		return s
	}
	program := inProcess(func(_ string, m *intent.Mesh, now intent.View) {
		a := App("queue", 1)
		a.Ports = map[string]intent.Port{"metrics": {Scrape: "/metrics"}}
		if jobs := now.App("queue").Metric("jobs"); jobs.Known() {
			a.Count = new(int(jobs.Max()))
		}
		m.App(a)
	})
	Run(t, Config{Hosts: 1, Seed: 1, Live: map[string]int{"queue": 2}, RunProgram: program, Sample: sample}, func(t *testing.T, m *Mesh) {
		m.Form()
		q.jobs.Store(2)
		applyLive(t, m, intent.LiveLimits{LowerAfter: 20 * intent.Second})
		m.AwaitReady(time.Minute, "queue", 2)
		q.jobs.Store(-1)
		Sleep(time.Minute)
		m.AwaitReady(time.Second, "queue", 2)
		awaitHold(m, topology.HoldMissing, "queue/0 on h1: status 500")
		q.jobs.Store(1)
		if took := m.AwaitReady(time.Minute, "queue", 1); took < 20*time.Second {
			t.Errorf("the count went down %s after the first good scrape", took)
		}

		q.jobs.Store(-1) // no count is to go down now, and the failure still shows
		Sleep(time.Minute)
		awaitHold(m, topology.HoldMissing, "queue/0 on h1: status 500")
	})
}

// TestNewLeaderWaitsForMetricsBeforeScaling: a rate needs two readings, and each leader begins with none.
func TestNewLeaderWaitsForMetricsBeforeScaling(t *testing.T) {
	var q queue
	program := inProcess(func(host string, m *intent.Mesh, now intent.View) {
		if followQueue(host, m, now); !now.App("queue").Rate("jobs").Known() {
			m.App(App("fallback", 1))
		}
	})
	Run(t, Config{Hosts: 3, Seed: 1, Live: queueApps, RunProgram: program, Sample: q.sample}, func(t *testing.T, m *Mesh) {
		m.Form()
		q.jobs.Store(2)
		applyLive(t, m, intent.LiveLimits{})
		m.AwaitReady(time.Minute, "worker", 2)
		m.Leader().Kill()
		if Sleep(20 * time.Second); len(liveStatus(m).Versions) != 2 {
			t.Errorf("got %+v", liveStatus(m))
		}
	})
}

// TestLiveProgramCannotDropAnAppWhoseLostHostMayHaveData: the leader dies with the only copy of an app that the program then drops.
func TestLiveProgramCannotDropAnAppWhoseLostHostMayHaveData(t *testing.T) {
	program := inProcess(func(_ string, m *intent.Mesh, now intent.View) {
		for _, h := range now.Hosts() {
			a := App("on-"+h.Name, 1)
			a.Place.Require, a.Disconnect.Policy = []string{"name == '" + h.Name + "'"}, intent.DisconnectKeep
			m.App(a)
		}
	})
	labels := map[string]map[string]string{"h1": {"name": "h1"}, "h2": {"name": "h2"}, "h3": {"name": "h3"}}
	Run(t, Config{Hosts: 3, Seed: 1, Labels: labels, Live: map[string]int{"on-h1": 1, "on-h2": 1, "on-h3": 1}, RunProgram: program}, func(t *testing.T, m *Mesh) {
		m.Form()
		applyLive(t, m, intent.LiveLimits{})
		leader := m.Leader()
		m.AwaitReady(time.Minute, "on-"+leader.Name, 1)
		leader.Crash()
		awaitHold(m, topology.HoldLostHost, "the lost host "+leader.Name)
	})
}

func TestOutputOfANondeterministicLiveProgramIsNotApplied(t *testing.T) {
	var runs atomic.Int64
	program := inProcess(func(_ string, m *intent.Mesh, _ intent.View) { m.App(App("worker", int(runs.Add(1)))) })
	Run(t, Config{Hosts: 1, Seed: 1, RunProgram: program}, func(t *testing.T, m *Mesh) {
		m.Form()
		applyLive(t, m, intent.LiveLimits{})
		awaitHold(m, topology.HoldFlips, "two runs on the same view")
		if Sleep(2 * time.Minute); len(liveStatus(m).Versions) > 0 || runs.Load() > 20 {
			t.Errorf("%+v after %d runs", liveStatus(m), runs.Load())
		}
	})
}

func TestLiveProgramIsRefusedWhatApplyRefuses(t *testing.T) {
	app := App("worker", 1)
	app.Mounts = map[string]intent.Mount{"/music": {Host: "/opt/music"}}
	program := inProcess(func(_ string, m *intent.Mesh, _ intent.View) { m.App(app) })
	Run(t, Config{Hosts: 1, Seed: 1, RunProgram: program}, func(t *testing.T, m *Mesh) {
		m.Form()
		const refusal = "no host allows its mounts"
		rehearsal := api.LivePlanRequest{Set: "infra", Intents: &intent.Intents{Apps: []intent.App{app}}}
		if err := m.Leader().Post(t.Context(), "/v1/live-plan", nil, rehearsal, nil); !strings.Contains(fmt.Sprint(err), refusal) {
			t.Errorf("the plan: %v", err)
		}

		applyLive(t, m, intent.LiveLimits{})
		awaitHold(m, topology.HoldFailed, refusal)
		if st := liveStatus(m); len(st.Versions) > 0 {
			t.Errorf("%+v", st)
		}
	})
}
