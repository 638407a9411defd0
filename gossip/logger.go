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

// repeatAfter is how long a repeated log line is suppressed. memberlist logs the same line for each probe, for as long
// as a port is closed.
const (
	repeatAfter = 10 * time.Minute
	maxLogged   = 256
)

// udpFailedWarning is part of the message that memberlist logs at each probe of a host that answers only by TCP. It is logged
// at debug level, because Pool.ProbeGossipPort detects the same problem.
const udpFailedWarning = "UDP probes failed"

// noLeaveWarning identifies a warning that serf logs whenever an agent stops. The warning is lowered to debug level, because a
// stopped agent is meant to stay a member.
const noLeaveWarning = "Shutdown without a Leave"

// logBridge converts the "[LEVEL] component: text" lines of serf and memberlist into slog records. It lowers each level
// by one, because these libraries treat every lost packet as an error. It drops repeated lines, and truncates long ones
// that quote a stray packet.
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
	if bytes.Contains(line, []byte(udpFailedWarning)) || bytes.Contains(line, []byte(noLeaveWarning)) {
		level = slog.LevelDebug
	}
	if !b.log.Enabled(context.Background(), level) {
		return len(line), nil
	}
	if text := fmt.Sprintf("%.300s", bytes.TrimSpace(rest)); level == slog.LevelDebug || b.shouldLog(text, time.Now()) {
		b.log.Log(context.Background(), level, text)
	}
	return len(line), nil
}

// shouldLog reports whether a line has not been logged within repeatAfter, and records it as logged.
func (b *logBridge) shouldLog(text string, now time.Time) bool {
	if i := strings.LastIndexByte(text, ':'); i >= 0 && strings.Contains(text[:i], " from=") {
		text = text[:i] // drop the source port, which differs between otherwise identical lines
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
