package metrics_test

import (
	"encoding/json"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent"
	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/internal/metrics"
	"github.com/ganglion-mesh/ganglion/intent/hcl"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

// The app own is a second Prometheus, which has metrics of its own. The app frail fails from
// the moment that a file exists.
const apps = `
app "own" {
  run { command = [%q, "--config.file=/dev/null", "--storage.tsdb.path=data", "--web.listen-address=127.0.0.1:${port.metrics}", "--web.route-prefix=/own"] }
  port "metrics" { scrape = "/own/metrics" }
}
app "frail" {
  run { command = ["/bin/sh", "-c", "while [ ! -e %s ]; do sleep 0.2; done; exit 1"] }
  update { healthy_for = "1s" }
  reflex "ended" {
    when = "exit.count_10m >= 1"
    act  = [emit("ended", "warning")]
  }
}
`

// TestPrometheusWatchesAMesh gives Prometheus nothing but the target list of one agent.
func TestPrometheusWatchesAMesh(t *testing.T) {
	tiertest.Slow(t, "runs Prometheus")
	t.Parallel()
	program, flag := need(t, "prometheus"), filepath.Join(openDir(t), "fail")
	h1, h2, h3 := startHost(t, "h1", "127.0.0.1:0"), startHost(t, "h2", ":0"), startHost(t, "h3", loopback6()+":0")
	post := func(h *host, path string, in, out any) {
		t.Helper()
		if err := h.Post(t.Context(), path, nil, in, out); err != nil {
			t.Fatal(err)
		}
	}
	var mesh api.InitResponse
	post(h1, "/v1/init", api.InitRequest{Name: "test"}, &mesh)
	for _, h := range []*host{h2, h3} {
		post(h, "/v1/join", api.JoinRequest{Seeds: []string{mesh.Seed}, Token: mesh.Token}, nil)
	}
	post(h1, "/v1/apply", api.ApplyRequest{Intents: must(hcl.Parse("apps.hcl", fmt.Appendf(nil, apps, program, flag)))(t)}, nil)
	p := startPrometheus(t, h3.url(t))

	p.await(t, 3, `up{job="ganglion", mesh="test"} == 1`)
	p.await(t, 1, `prometheus_build_info{job="ganglion/own", app="own", copy="0", host=~"h."}`)
	p.await(t, 1, `ganglion_app_state{app="frail", state="steady"}`)
	p.await(t, 1, `ganglion_reflex_firings_total{app="frail", outcome="ok"} == 0`)
	p.await(t, 1, `ganglion_copy_memory_bytes{app="own"} > 1e6 and ganglion_copy_cpu_seconds_total > 0 and ganglion_copy_start_time_seconds < time()`)
	p.await(t, 1, `ganglion_raft_commit_duration_seconds_count > 0 and ganglion_leader == 1`)
	p.await(t, 0, `{exported_host!=""} or {exported_app!=""} or {exported_copy!=""} or {exported_mesh!=""} or {exported_job!=""}`)
	p.await(t, 0, `ALERTS{alertstate="firing"}`)

	if err := os.WriteFile(flag, nil, 0o644); err != nil {
		t.Fatal(err)
	}
	for _, h := range []*host{h1, h2, h3} {
		promtool(t, must(get(h.url(t)+"/metrics"))(t), "check", "metrics")
	}
	p.await(t, 1, `ALERTS{alertname="GanglionAppDown", alertstate="firing", mesh="test", app="frail"}`)
	p.await(t, 1, `ALERTS{alertname="GanglionAppDegraded", mesh="test", app="frail"}`)
	p.await(t, 1, `sum(ganglion_reflex_firings_total{app="frail", reflex="ended", outcome="ok"}) > 0`)
	p.await(t, 1, `sum(ganglion_copy_restarts_total{app="frail"}) > 0`)
	checkDashboard(t, p)

	// The quorum is lost. h3 still answers, and lists the others.
	h1.stop()
	h2.stop()
	p.await(t, 2, `ALERTS{alertname="GanglionAgentDown"}`)
	p.await(t, 1, `ALERTS{alertname="GanglionNoLeader"}`)
	p.await(t, 1, `ganglion_gossip_members{host="h3", state="alive"} == 1`)
	if list := must(get(h3.url(t) + "/v1/prometheus"))(t); strings.Count(list, `"job":"ganglion"`) != 3 {
		t.Errorf("targets without a leader: %s", list)
	}
}

// loopback6 returns the loopback address of IPv6, or that of IPv4 if the machine has none.
func loopback6() string {
	l, err := net.Listen("tcp", "[::1]:0")
	if err != nil {
		return "127.0.0.1"
	}
	l.Close()
	return "[::1]"
}

// checkDashboard runs every query of the dashboard. Each must have a result, except those of
// leases and requests: agents in a test's process can run no singleton and no ingress.
func checkDashboard(t *testing.T, p prometheus) {
	var dashboard struct {
		Panels []struct {
			Title   string
			Targets []struct{ Expr string }
		}
	}
	if err := json.Unmarshal([]byte(read(t, shipped+"dashboard.json")), &dashboard); err != nil || len(dashboard.Panels) == 0 {
		t.Fatalf("%d panels, %v", len(dashboard.Panels), err)
	}
	variables := strings.NewReplacer("$mesh", "test", "$host", ".*", "$app", ".*", "$__rate_interval", "10m")
	for _, panel := range dashboard.Panels {
		for _, target := range panel.Targets {
			waittest.For(t, "panel "+panel.Title, func() error {
				series, err := p.query(variables.Replace(target.Expr))
				if err == nil && len(series) == 0 && panel.Title != "Lease time left" && !strings.HasPrefix(panel.Title, "Requests") {
					err = fmt.Errorf("%s has no result", target.Expr)
				}
				return err
			})
		}
	}
}

func TestPromtoolAcceptsMetricsAndRules(t *testing.T) {
	tiertest.Slow(t, "runs Prometheus")
	t.Parallel()
	promtool(t, metrics.FullScrape(), "check", "metrics")
	promtool(t, "", "check", "config", shipped+"prometheus.yml")
	promtool(t, "", "check", "rules", shipped+"alerts.yml")
	promtool(t, "", "test", "rules", "testdata/alerts_test.yml")
}

func TestEveryAlertIsTestedAndDocumented(t *testing.T) {
	tests, page := read(t, "testdata/alerts_test.yml"), read(t, "../../../docs/metrics.md")
	for _, m := range regexp.MustCompile(`alert: (\w+)`).FindAllStringSubmatch(read(t, shipped+"alerts.yml"), -1) {
		if !regexp.MustCompile(`alertname: ` + m[1] + `\s+exp_alerts:`).MatchString(tests) {
			t.Errorf("no test fires %s", m[1])
		}
		if !strings.Contains(page, "| `"+m[1]+"` |") {
			t.Errorf("docs/metrics.md lacks %s", m[1])
		}
	}
}

func TestShippedFilesNameOnlyMetricsThatExist(t *testing.T) {
	known := metrics.Families()
	for _, file := range []string{"alerts.yml", "dashboard.json"} {
		for _, m := range regexp.MustCompile(`[^:\w]((?:ganglion|process)_\w+)`).FindAllStringSubmatch(read(t, shipped+file), -1) {
			if known[m[1]] == "" && known[strings.TrimSuffix(m[1], "_bucket")] != "histogram" {
				t.Errorf("%s names %s", file, m[1])
			}
		}
	}
}

func TestABadAddressFailsTheAgent(t *testing.T) {
	tiertest.Heavy(t, "starts a real agent")
	taken := must(net.Listen("tcp", "127.0.0.1:0"))(t)
	defer taken.Close()
	cfg := hostConfig(t, "h1", "")
	for addr, want := range map[string]string{taken.Addr().String(): "address already in use", "7980": `http "7980": want an IP address and a port`} {
		cfg.HTTP = addr // the same data directory: a failure must release it
		if _, err := agent.New(cfg); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("http %s: %v", addr, err)
		}
	}
}
