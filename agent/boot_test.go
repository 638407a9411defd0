package agent

import (
	"bytes"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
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
func TestBlankRecordsAfterABoot(t *testing.T) {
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
		st := h.agent.member.Load().store
		h.stop(t)
		if c.booted {
			if err := st.save(fileBoot, bootFile{Boot: "an earlier boot"}); err != nil {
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
