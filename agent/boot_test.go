package agent

import (
	"bytes"
	"fmt"
	"log/slog"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

// logBuffer collects the log of an agent.
type logBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *logBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

func (l *logBuffer) take() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	defer l.b.Reset()
	return l.b.String()
}

// A power cut leaves records blank that were not flushed. Any other damage is reported.
func TestEmptyStateFilesAreToleratedAfterReboot(t *testing.T) {
	t.Parallel()
	var log logBuffer
	h := startHost(t, "h1", func(c *Config) {
		slicePorts(0)(c)
		c.Logger = slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn}))
	})
	h.init(t)
	h.apply(t, sleeper("web", 1))
	h.awaitReady(t, "web", 1)
	files := []string{"process/copies/web.0/run", "supervision/web.0.json", "reflexes/throttles.json", "reflexes/addresses.json"}
	for _, c := range []struct {
		content      string
		booted, warn bool
	}{{"", true, false}, {"\x00\x00\x00", true, false}, {`{"boot`, true, true}, {"", false, true}} {
		st := memberOf(h.agent).store
		h.stop(t)
		if c.booted {
			if err := st.save(fileBoot, lastBootRecord{Boot: "an earlier boot"}); err != nil {
				t.Fatal(err)
			}
		}
		for _, name := range files {
			if err := os.WriteFile(filepath.Join(st.dir, name), []byte(c.content), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		log.take()
		h.run(t)
		h.awaitReady(t, "web", 1)
		said := log.take()
		for _, name := range files {
			if strings.Contains(said, name) != c.warn {
				t.Errorf("%+v, %s: the log is\n%s", c, name, said)
			}
		}
	}
}

// A power cut leaves zero bytes in place of output, and the list of a job's starts empty.
func TestLogsReportOutputThatWasLostInAPowerCut(t *testing.T) {
	t.Parallel()
	h := startMesh(t, 1)[0]
	h.apply(t, intent.App{Name: "job", Once: true, Run: intent.Run{Command: []string{"sh", "-c", "echo kept; echo gone"}}})
	waittest.Until(t, "the job is done", func() bool {
		var st topology.AppStatus
		return h.Get(t.Context(), "/v1/status?app=job", nil, &st) == nil && st.Last != nil
	})
	dir := filepath.Join(h.cfg.DataDir, "output/job/0")
	waittest.Until(t, "the output is in its file", func() bool {
		b, _ := os.ReadFile(filepath.Join(dir, "stdout.log"))
		return string(b) == "kept\ngone\n"
	})
	runs := func() (list []api.Run) {
		waittest.For(t, "one run that is done", func() error {
			if err := h.Get(t.Context(), "/v1/runs/job", nil, &list); err != nil || len(list) != 1 || list[0].Exit != "0" {
				return fmt.Errorf("%+v, %w", list, err)
			}
			return nil
		})
		return list
	}
	before := runs()[0]
	h.stop(t)
	for name, content := range map[string]string{"stdout.log": "kept\n\x00\x00\x00\x00\x00", "starts.log": "", "order.log": ""} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	h.run(t)
	if r := runs()[0]; before.Starts != 1 || r.Starts != 0 || r.Copy != before.Copy || r.Host != before.Host || r.Version != before.Version {
		t.Errorf("%+v; before the cut %+v", r, before)
	}
	var chunk api.LogChunk
	if err := h.Get(t.Context(), "/v1/local/logs/job/0", url.Values{"from": {"5,0"}}, &chunk); err != nil ||
		chunk.Data != "ganglion: some output is lost here, as after a power cut\n" {
		t.Errorf("%+v, %v", chunk, err)
	}
}
