package metrics

import (
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/eventlog"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
	"github.com/ganglion-mesh/ganglion/internal/troubles/troublestest"
)

// fakeHost is in a mesh if it has a snapshot.
type fakeHost struct {
	snapshot *Snapshot
	scraped  func() // optional
}

func (h *fakeHost) InMesh() bool { return h.snapshot != nil }

func (h *fakeHost) Snapshot() *Snapshot {
	if h.scraped != nil {
		h.scraped()
	}
	return h.snapshot
}

func (h *fakeHost) Targets() []api.TargetGroup {
	if h.snapshot == nil {
		return nil
	}
	return []api.TargetGroup{}
}

// leading returns a snapshot from which every metric follows.
func leading() *Snapshot {
	s := unjudged()
	s.Mesh.Verdict = troubles.Diagnose(troubles.Input{Apps: s.Mesh.Apps}, time.Unix(0, 0))
	return s
}

func unjudged() *Snapshot {
	release := topology.Release{Number: 7, Note: `say "hi"`, Outcome: topology.ReleaseDone}
	return &Snapshot{
		Members:   []gossip.Member{{Status: gossip.StatusAlive}, {Status: gossip.StatusAlive}, {Status: gossip.StatusFailed}},
		HasLeader: true, Leader: true, Voter: true,
		Mesh: &MeshSnapshot{
			Hosts: map[string]bool{"h1": true, "h3": false}, HealthyVoters: 2, UnhealthyVoters: 1, LiveHeld: map[string]bool{"infra": true},
			Addresses:    []api.MeshAddress{{Address: "10.0.0.10", Host: "h1"}, {Address: "10.0.0.11"}},
			BackupChores: []api.BackupChore{{Target: "nas", Kind: topology.ChoreCheck, Done: time.Unix(1000, 0)}, {Target: "nas", Kind: topology.ChoreMesh, Late: true}},
			Apps: []topology.AppStatus{
				{App: "db", State: topology.AppRolling, Want: 1, Set: "shop", Release: release, Rollout: topology.Rollout{Version: "v2"}, Data: []topology.CopyData{
					{Copy: "db/0", Mirror: &topology.MirrorStatus{Taken: time.UnixMilli(2500)}, Backup: &topology.BackupStatus{Taken: time.Unix(2, 0), Late: true}},
					{Copy: "db/1", Mirror: &topology.MirrorStatus{Late: true}, Backup: &topology.BackupStatus{}},
					{Copy: "db/2"},
				}},
				{App: "web", State: topology.AppDegraded, Want: 2, Ready: 1, Rollout: topology.Rollout{Outcome: topology.OutcomeDone}, Routes: []topology.RouteStatus{
					{Route: intent.Route{Name: "a.example.com"}, Until: 3000}, {Route: intent.Route{Name: "a.example.com", Path: "/api"}, Until: 3000},
					{Route: intent.Route{Name: "b.example.com"}, Why: "port 80 is closed", Failing: 1}, {Route: intent.Route{Name: "plain.example.com", TLS: intent.TLSOff}},
				}},
			},
		},
		Copies: []Copy{
			{App: "web", N: 0, Ready: true, Started: time.UnixMilli(1500), Measured: true, CPUSeconds: 2.5, Memory: 4096},
			{App: "web", N: 1, Restarts: 7},
		},
		Leases: map[string]time.Duration{"db": 8 * time.Second}, Reflexes: []Reflex{{"web", "leak"}, {"web", "leak"}, {"", "disk"}},
		Traffic: []api.Traffic{
			{App: "web", Version: "v1", Codes: map[int]uint64{200: 9, 502: 1}, Durations: []api.Bucket{{LE: 0.1, Count: 8}}, Timed: 10, Seconds: 1.5},
			{App: "idle"},
		},
		FrozenApps: 2, CertExpires: time.Unix(9000, 0), UnsentEvents: 3, Slowdown: 1,
	}
}

func newExporter(host HostStateSource) *Exporter {
	return New(host, "v1", slog.New(slog.DiscardHandler))
}

func request(h http.Handler, method, path string) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequest(method, path, nil))
	return w
}

func scrape(e *Exporter) string { return request(e.Server().Handler, "GET", "/metrics").Body.String() }

// Families returns the type of each metric that an agent can serve, by name. The tests with
// a real mesh use it too.
func Families() map[string]string {
	out := map[string]string{}
	for _, m := range regexp.MustCompile(`# TYPE (\S+) (\S+)`).FindAllStringSubmatch(FullScrape(), -1) {
		out[m[1]] = m[2]
	}
	return out
}

// FullScrape returns a scrape with every metric.
func FullScrape() string { return scrape(newExporter(&fakeHost{snapshot: leading()})) }

func TestAgentStateIsExportedAsPrometheusSeries(t *testing.T) {
	e := newExporter(&fakeHost{snapshot: leading()})
	e.ObserveRaftCommit(time.Millisecond)
	for _, data := range []events.Payload{
		events.ReflexFired{App: "web", Rule: "leak", Result: "ok", SensedToActedUS: 250}, events.ReflexFired{App: "web", Rule: "leak", Result: "no such copy"},
		events.ReflexObserved{Rule: "disk"}, events.ReflexSuppressed{Rule: "disk"}, events.ReflexSuppressed{Rule: "disk"}, events.ReflexCleared{Rule: "disk"},
	} {
		e.ReflexEvent(eventlog.New("", data))
	}
	var got []string
	for line := range strings.Lines(scrape(e)) {
		if strings.HasPrefix(line, "ganglion_") && !strings.Contains(line, "_bucket{") {
			got = append(got, line)
		}
	}
	want, err := os.ReadFile("testdata/leading.txt")
	if err != nil || strings.Join(got, "") != string(want) {
		t.Errorf("%v; the scrape is not testdata/leading.txt:\n%s", err, strings.Join(got, ""))
	}
}

func TestMetricSeriesDisappearWhenTheirAppOrLeadershipIsGone(t *testing.T) {
	host := &fakeHost{snapshot: leading()}
	e := newExporter(host)
	e.ReflexEvent(eventlog.New("", events.ReflexFired{App: "web", Rule: "leak", Result: "ok"}))
	scrape(e)
	host.snapshot = &Snapshot{}
	if left := regexp.MustCompile(`.*(app=|member=|ganglion_failure_gate|ganglion_raft_voters).*`).FindString(scrape(e)); left != "" {
		t.Errorf("a follower without apps has %s", left)
	}
	host.snapshot = leading()
	if !strings.Contains(scrape(e), `{app="web",outcome="ok",reflex="leak"} 0`) {
		t.Error("a reflex that is declared again has its old count")
	}
}

func TestStatusCodesOfEndpointsWithAndWithoutAMesh(t *testing.T) {
	host := &fakeHost{}
	h := newExporter(host).Server().Handler
	check := func(want map[string]int) {
		t.Helper()
		for route, status := range want {
			method, path, _ := strings.Cut(route, " ")
			if got := request(h, method, path).Code; got != status {
				t.Errorf("%s, in a mesh %v: status %d, want %d", route, host.InMesh(), got, status)
			}
		}
	}
	check(map[string]int{"GET /metrics": 200, "GET /healthz": 503, "GET /v1/prometheus": 503})
	if body := request(h, "GET", "/metrics").Body.String(); !strings.Contains(body, "ganglion_in_mesh 0") {
		t.Errorf("without a mesh:\n%s", body)
	}
	host.snapshot = leading()
	check(map[string]int{
		"HEAD /metrics": 200, "GET /healthz": 200, "GET /v1/prometheus": 200,
		"POST /metrics": 405, "DELETE /v1/prometheus": 405, "GET /v1/status": 404, "POST /v1/apply": 404, "GET /debug/vars": 404,
	})
}

func TestTooManyConcurrentScrapesGet503WhileHealthzAnswers(t *testing.T) {
	entered, release := make(chan struct{}), make(chan struct{})
	h := newExporter(&fakeHost{snapshot: leading(), scraped: func() { entered <- struct{}{}; <-release }}).Server().Handler
	var scrapes sync.WaitGroup
	defer scrapes.Wait()
	defer close(release)
	for range maxScrapes {
		scrapes.Go(func() { request(h, "GET", "/metrics") })
		<-entered
	}
	if more, health := request(h, "GET", "/metrics").Code, request(h, "GET", "/healthz").Code; more != 503 || health != 200 {
		t.Errorf("one more scrape: %d; health: %d", more, health)
	}
}

func TestCheckAddrValidatesTheListenAddress(t *testing.T) {
	for addr, good := range map[string]bool{
		"127.0.0.1:7980": true, ":7980": true, "[::]:7980": true, "[fd00::1]:0": true,
		"7980": false, "10.0.0.1": false, "localhost:7980": false, "::1:7980": false, ":70000": false, "http://10.0.0.1:7980": false, "[fe80::1%eth0]:1": false,
	} {
		if err := CheckAddr(addr); (err == nil) != good {
			t.Errorf("%s: %v", addr, err)
		}
	}
}

func TestDocsListEveryMetric(t *testing.T) {
	page, err := os.ReadFile("../../../docs/metrics.md")
	if err != nil {
		t.Fatal(err)
	}
	labels := map[string][]string{}
	for _, f := range families {
		labels[f.name] = f.labels
	}
	var want []string
	for name, kind := range Families() {
		if strings.HasPrefix(name, "ganglion_") {
			want = append(want, fmt.Sprintf("%s %s %s", name, kind, strings.Join(labels[name], ", ")))
		}
		delete(labels, name)
	}
	if len(labels) > 0 {
		t.Errorf("the snapshot of the tests gives no %v", labels)
	}
	var got []string
	for _, m := range regexp.MustCompile("(?m)^\\| `(ganglion_\\w+)` \\| (\\w+) \\|([^|]*)").FindAllStringSubmatch(string(page), -1) {
		got = append(got, fmt.Sprintf("%s %s %s", m[1], m[2], strings.ReplaceAll(strings.TrimSpace(m[3]), "`", "")))
	}
	slices.Sort(want)
	if slices.Sort(got); !slices.Equal(got, want) {
		t.Errorf("the dashboard lists\n%s\nthe registry has\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

// BenchmarkCollector measures a scrape without the kernel's part, on a leader with ten copies an app.
func BenchmarkCollector(b *testing.B) {
	for _, n := range []int{200, 2000} {
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			s := leading()
			for i := range n {
				app := fmt.Sprint("app", i/10)
				s.Copies = append(s.Copies, Copy{App: app, N: i % 10, Started: time.Now(), Measured: true})
				if i%10 == 0 {
					s.Mesh.Apps = append(s.Mesh.Apps, topology.AppStatus{App: app, State: topology.AppSteady})
				}
			}
			h := newExporter(&fakeHost{snapshot: s}).Server().Handler
			b.ReportAllocs()
			for b.Loop() {
				request(h, "GET", "/metrics")
			}
		})
	}
}

func TestEachHealthProblemIsExportedAsAMetric(t *testing.T) {
	troublestest.Each(t, time.Now(), func(t *testing.T, in troubles.Input, want troubles.Trouble) {
		got := scrape(newExporter(&fakeHost{snapshot: &Snapshot{Mesh: &MeshSnapshot{Apps: in.Apps, Verdict: troubles.Diagnose(in, time.Now())}}}))
		if !strings.Contains(got, fmt.Sprintf(`ganglion_trouble{app=%q,kind=%q,level=%q,`, want.App, want.Kind, want.Level)) {
			t.Errorf("no series:\n%s", got)
		}
		if want.App != "" && want.Level != troubles.Notice && !strings.Contains(got, fmt.Sprintf(`ganglion_app_level{app=%q,level=%q}`, want.App, want.Level)) {
			t.Errorf("the level of the app:\n%s", got)
		}
	})
}
