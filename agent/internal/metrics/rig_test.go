package metrics_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent"
	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

const shipped = "../../../packaging/monitoring/"

func must[T any](v T, err error) func(*testing.T) T {
	return func(t *testing.T) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return v
	}
}

func read(t *testing.T, path string) string { return string(must(os.ReadFile(path))(t)) }

func need(t *testing.T, tool string) string {
	t.Helper()
	tiertest.Heavy(t, "runs "+tool)
	path, err := exec.LookPath(tool)
	if err != nil {
		t.Skipf("needs the %s command", tool)
	}
	return path
}

func promtool(t *testing.T, stdin string, args ...string) {
	t.Helper()
	cmd := exec.Command(need(t, "promtool"), args...)
	cmd.Stdin = strings.NewReader(stdin)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("promtool %s: %v\n%s", args, err, out)
	}
}

func get(url string) (string, error) {
	resp, err := (&http.Client{Timeout: time.Minute}).Get(url)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s: %s", url, resp.Status, body)
	}
	return string(body), err
}

// openDir returns a directory that copies may read, with a path short enough for a socket.
func openDir(t *testing.T) string {
	dir := must(os.MkdirTemp("", "gan"))(t)
	os.Chmod(dir, 0o755)
	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}

func hostConfig(t *testing.T, name, http string) agent.Config {
	dir := openDir(t)
	return agent.Config{
		Name: name, DataDir: filepath.Join(dir, "data"), Socket: filepath.Join(dir, "s"), HTTP: http,
		Bind: "127.0.0.1", Advertise: "127.0.0.1", Driver: "process", Services: "off", DNS: "off",
	}
}

// host is an agent in this process.
type host struct {
	*wire.Client
	name string
	stop func() // kills its copies too
}

func startHost(t *testing.T, name, http string) *host {
	cfg := hostConfig(t, name, http)
	a := must(agent.New(cfg))(t)
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- a.Run(ctx) }()
	<-a.Ready()
	h := &host{Client: must(wire.Dial("unix:"+cfg.Socket, nil))(t), name: name}
	h.stop = sync.OnceFunc(func() {
		var apps []topology.AppStatus
		h.Get(ctx, "/v1/local/status", nil, &apps)
		h.CloseIdle()
		cancel()
		if err := <-done; err != nil {
			t.Errorf("agent %s ended: %v", name, err)
		}
		for _, app := range apps {
			for _, c := range app.Copies {
				if c.Pid > 1 {
					syscall.Kill(-c.Pid, syscall.SIGKILL)
				}
			}
		}
	})
	t.Cleanup(h.stop)
	return h
}

// url returns the address of the host's http port, which the kernel has chosen.
func (h *host) url(t *testing.T) (url string) {
	waittest.For(t, h.name+" lists itself", func() error {
		var list []api.TargetGroup
		err := h.Get(t.Context(), "/v1/prometheus", nil, &list)
		for _, g := range list {
			if g.Labels["host"] == h.name && g.Labels["job"] == "ganglion" {
				url = "http://" + g.Targets[0]
				return nil
			}
		}
		return errors.Join(err, fmt.Errorf("targets %v", list))
	})
	return url
}

// prometheus is the URL of a running server.
type prometheus string

// startPrometheus runs the shipped configuration with another agent and shorter intervals.
// The rules are the shipped ones.
func startPrometheus(t *testing.T, agentURL string) (p prometheus) {
	dir := t.TempDir()
	config := strings.NewReplacer("http://127.0.0.1:7980", agentURL, "15s", "1s").Replace(read(t, shipped+"prometheus.yml"))
	log := must(os.Create(filepath.Join(dir, "log")))(t)
	defer log.Close()
	cmd := exec.Command(need(t, "prometheus"), "--config.file=prometheus.yml", "--storage.tsdb.path=data", "--web.listen-address=127.0.0.1:0")
	cmd.Dir, cmd.Stderr = dir, log
	if err := errors.Join(
		os.WriteFile(filepath.Join(dir, "prometheus.yml"), []byte(config), 0o600),
		os.WriteFile(filepath.Join(dir, "alerts.yml"), []byte(read(t, shipped+"alerts.yml")), 0o600),
		cmd.Start(),
	); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		cmd.Process.Kill()
		cmd.Wait()
	})
	waittest.For(t, "Prometheus listens", func() error {
		m := regexp.MustCompile(`"Listening on".* address=(\S+)`).FindStringSubmatch(read(t, log.Name()))
		if m == nil {
			return errors.New(read(t, log.Name()))
		}
		p = prometheus("http://" + m[1])
		return nil
	})
	return p
}

// query returns the series of an instant query.
func (p prometheus) query(expr string) ([]json.RawMessage, error) {
	body, err := get(string(p) + "/api/v1/query?" + url.Values{"query": {expr}}.Encode())
	if err != nil {
		return nil, err
	}
	var answer struct {
		Data struct{ Result []json.RawMessage }
	}
	err = json.Unmarshal([]byte(body), &answer)
	return answer.Data.Result, err
}

// await waits until expr has n series.
func (p prometheus) await(t *testing.T, n int, expr string) {
	t.Helper()
	waittest.For(t, expr, func() error {
		series, err := p.query(expr)
		if err == nil && len(series) != n {
			err = fmt.Errorf("want %d series, got %s", n, series)
		}
		return err
	})
}
