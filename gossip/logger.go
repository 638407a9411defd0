package gossip

import (
	"bytes"
	"context"
	"fmt"
	"log"
	"log/slog"
	"strings"
	"sync"
	"time"
)

// repeatAfter is how long a repeated line is suppressed: memberlist repeats the same for each
// probe, for as long as a port is closed.
const (
	repeatAfter = 10 * time.Minute
	maxLogged   = 256
)

// udpFailed is memberlist's message at each probe of a host that answers only by TCP. A
// caller of Answers learns the same once.
const udpFailed = "UDP probes failed"

// noLeave is serf's warning at each stop of an agent, whose host stays a member on purpose.
const noLeave = "Shutdown without a Leave"

// logBridge turns the "[LEVEL] component: text" lines of serf and memberlist into
// slog records, a level lower than they rate themselves: each lost packet is an error to
// them. It drops lines that repeat themselves, and cuts those that quote a stray packet.
type logBridge struct {
	log *slog.Logger

	mu     sync.Mutex
	logged map[string]time.Time
}

func newLogBridge(l *slog.Logger) *log.Logger {
	return log.New(&logBridge{log: l, logged: map[string]time.Time{}}, "", 0)
}

func (b *logBridge) Write(line []byte) (int, error) {
	level, rest := slog.LevelDebug, line
	for prefix, l := range map[string]slog.Level{"[ERR] ": slog.LevelWarn, "[WARN] ": slog.LevelInfo} {
		if after, ok := bytes.CutPrefix(line, []byte(prefix)); ok {
			level, rest = l, after
		}
	}
	if bytes.Contains(line, []byte(udpFailed)) || bytes.Contains(line, []byte(noLeave)) {
		level = slog.LevelDebug
	}
	if !b.log.Enabled(context.Background(), level) {
		return len(line), nil
	}
	if text := fmt.Sprintf("%.300s", bytes.TrimSpace(rest)); level == slog.LevelDebug || b.news(text, time.Now()) {
		b.log.Log(context.Background(), level, text)
	}
	return len(line), nil
}

// news reports whether a line was not logged lately, and takes note of it.
func (b *logBridge) news(text string, now time.Time) bool {
	if i := strings.LastIndexByte(text, ':'); i >= 0 && strings.Contains(text[:i], " from=") {
		text = text[:i] // a host with a retired key calls from another port each time
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if at, ok := b.logged[text]; ok && now.Sub(at) < repeatAfter {
		return false
	}
	if len(b.logged) >= maxLogged {
		clear(b.logged)
	}
	b.logged[text] = now
	return true
}
