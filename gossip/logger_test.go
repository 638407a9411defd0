package gossip

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"
	"time"
)

// TestRepeatedLineIsLoggedOnce: memberlist logs the same line at each probe of a host whose
// port is closed.
func TestRepeatedLineIsLoggedOnce(t *testing.T) {
	var out bytes.Buffer
	l := newLogBridge(slog.New(slog.NewTextHandler(&out, nil)))
	for range 80 {
		l.Printf("[WARN] memberlist: Was able to connect to %s over TCP but UDP probes failed, network may be misconfigured", "h2")
		l.Printf("[ERR] memberlist: Push/Pull with h2 failed: i/o timeout")
	}
	if n := strings.Count(out.String(), "\n"); n != 1 || strings.Contains(out.String(), "misconfigured") {
		t.Errorf("%d lines, want one about the exchange:\n%.500s", n, out.String())
	}
	b, now := l.Writer().(*logBridge), time.Now()
	if !b.shouldLog("x", now) || b.shouldLog("x", now.Add(repeatAfter-1)) || !b.shouldLog("x", now.Add(repeatAfter)) {
		t.Error("a line is not logged again after a while")
	}
}
