package cli

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/integration/virtual"
	"github.com/ganglion-mesh/ganglion/internal/ingress/proxy"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// liveExample returns the flags that name an example as the program infra.
func liveExample(t *testing.T, name string) string {
	return " --live " + tiertest.Program(t, "examples/live-"+name) + " --set infra"
}

func TestBuildLiveExamples(t *testing.T) {
	for _, name := range []string{"load", "hours", "sites"} {
		liveExample(t, name)
	}
}

// writeStateFile gives a copy some data, and returns the path of the file.
func writeStateFile(t *testing.T, h *virtual.Host, id string) string {
	t.Helper()
	path := filepath.Join(h.CopyDir(id), "state", "file")
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte("data"), 0o600)); err != nil {
		t.Fatal(err)
	}
	return path
}

func expectNoHolds(t *testing.T, m *virtual.Mesh) {
	t.Helper()
	if st := decoded[api.LiveStatus](t, m, "live show infra -o json"); len(st.Holds) > 0 {
		t.Errorf("the holds are %+v", st.Holds)
	}
}

func TestAutoscalingExampleScalesAnAppByItsTraffic(t *testing.T) {
	live := liveExample(t, "load")
	var mu sync.Mutex
	var rate, answered float64
	var hanging uint64
	var read time.Time
	load := func(perSecond float64, unanswered uint64) {
		mu.Lock()
		defer mu.Unlock()
		rate, hanging = perSecond, unanswered
	}
	traffic := func(string, proxy.Table) []proxy.Traffic {
		mu.Lock()
		defer mu.Unlock()
		answered, read = answered+rate*time.Since(read).Seconds(), time.Now()
		return []proxy.Traffic{{App: "web", Codes: map[int]uint64{200: uint64(answered)}, Hanging: hanging}}
	}
	virtual.Run(t, virtual.Config{Hosts: 1, Seed: 1, Live: map[string]int{"web": 4}, Traffic: traffic}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		expect(t, m, 2, "+ app web", "", "plan"+live)
		expect(t, m, 0, "infra added it", "", "apply"+live)
		load(180, 0)
		m.AwaitReady(time.Minute, "web", 4)

		load(0, 20) // every client waits for its answer
		virtual.Sleep(7 * time.Minute)
		m.AwaitReady(time.Second, "web", 4)
		expect(t, m, 0, "most requests to web fail or get no answer", "", "live show infra")

		load(80, 0)
		virtual.Sleep(6 * time.Minute)
		m.AwaitReady(time.Second, "web", 2)
	})
}

func TestLiveProgramWithoutAMissingValueCheckGetsAHint(t *testing.T) {
	live := " --live " + liveProgram(t) + " --set infra"
	virtual.Run(t, virtual.Config{Hosts: 1, Seed: 1, Live: liveApps}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		m.Apply(virtual.App("unguarded", 0))
		const advice = "it waits for the cpu of app worker: there is no app worker; declare the app before this read, or ask Exists() first"
		expect(t, m, 0, "held: "+advice, "", "plan"+live)
		expect(t, m, 0, advice, "", "apply --detach"+live)
		expect(t, m, 1, "held: "+advice, "", "apply"+live)
	})
}

func TestScheduledScaleToZeroKeepsData(t *testing.T) {
	live := liveExample(t, "hours")
	virtual.Run(t, virtual.Config{Hosts: 1, Seed: 1, Live: map[string]int{"wiki": 1}}, func(t *testing.T, m *virtual.Mesh) {
		closes := time.Date(2000, 1, 3, 17, 0, 0, 0, time.UTC) // a Monday
		virtual.Sleep(time.Until(closes.Add(-2 * time.Minute)))
		m.Form()
		expect(t, m, 0, "infra added it", "", "apply"+live)
		h := m.Host("h1")
		page := writeStateFile(t, h, "wiki/0")
		expect(t, m, 2, "it will lower the count of wiki from 1 to 0", "", "plan --at 2000-01-03T22:00+01:00"+live)
		expect(t, m, 0, "the program rests", "", "plan --at 2000-01-04T09:00+01:00"+live)
		expect(t, m, 0, "rehearsed for Tue 2000-01-04 12:00 UTC", "", "plan --at 12:00Z"+live)
		expect(t, m, 1, "want a time such as 22:00", "", "plan --at tonight"+live)
		expect(t, m, 1, "--at needs --live", "", "plan --at 22:00 --lose h1")

		virtual.Sleep(8 * time.Minute)
		expect(t, m, 0, "infra lowered the count to 0", "", "why wiki")
		expectNoHolds(t, m)

		h.ShutDown() // a night costs seconds of CPU time
		virtual.Sleep(time.Until(closes.Add(14*time.Hour - time.Minute)))
		h.Start()
		m.AwaitReady(2*time.Minute, "wiki", 1)
		if _, err := os.Stat(page); err != nil {
			t.Error(err)
		}
	})
}

// TestPerSiteAppsSurviveHostLoss loses the leader, so the next one has no report with its labels.
func TestPerSiteAppsSurviveHostLoss(t *testing.T) {
	live := liveExample(t, "sites")
	labels := map[string]map[string]string{"h1": {"site": "paris"}, "h2": {"site": "rome"}}
	virtual.Run(t, virtual.Config{Hosts: 3, Seed: 1, Labels: labels, Live: map[string]int{"till-paris": 1, "till-rome": 1}}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		expect(t, m, 0, "app till-paris: infra added it", "", "apply"+live)
		writeStateFile(t, m.Host("h1"), "till-paris/0")
		for _, h := range []*virtual.Host{m.Leader(), m.Host("h3")} {
			h.Crash()
			virtual.Sleep(time.Minute)
			expectNoHolds(t, m)
			h.Start()
			virtual.Sleep(time.Minute)
		}
		m.AwaitReady(time.Minute, "till-paris", 1)

		expect(t, m, 0, "", "", "live pause infra")
		expect(t, m, 0, "", "", "delete --yes till-paris")
		virtual.Sleep(time.Minute)
		const warning = "till-paris/0 begins empty, and h1 keeps earlier data"
		got, _ := onMesh(t, m, "", strings.Fields("plan"+live)...)
		if !strings.Contains(got.out+got.errs, "till-paris/0 would begin empty, and h1 keeps earlier data") {
			t.Errorf("plan: %+v", got)
		}
		expect(t, m, 0, "", "", "live resume infra")
		virtual.Sleep(time.Minute)
		if running := m.History().Running("till-paris"); len(running) > 0 {
			t.Errorf("till-paris has started empty without approval: %+v", running)
		}
		expect(t, m, 0, "", "", "live approve infra --yes")
		m.AwaitReady(time.Minute, "till-paris", 1)
		expect(t, m, 0, warning, "", "why till-paris")
	})
}
