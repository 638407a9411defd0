package virtual

import (
	"bytes"
	"context"
	"log/slog"
	"os"
	"runtime"
	"strings"
	"sync"
	"time"
)

// logKept is how many of the last lines a failing test shows.
const logKept = 600

// logbook keeps the last lines that all agents logged. It may be used from any
// goroutine.
type logbook struct {
	begun time.Time
	level slog.Level

	mu    sync.Mutex
	lines []string
}

func newLogbook() *logbook {
	b := &logbook{begun: time.Now(), level: slog.LevelInfo}
	if os.Getenv("GANGLION_DEBUG") != "" {
		b.level = slog.LevelDebug
	}
	return b
}

// of returns the logger of a host. Times are since the mesh began.
func (l *logbook) of(host string) *slog.Logger {
	since := func(_ []string, a slog.Attr) slog.Attr {
		if a.Key == slog.TimeKey && a.Value.Kind() == slog.KindTime {
			return slog.Duration("at", a.Value.Time().Sub(l.begun))
		}
		return a
	}
	return slog.New(slog.NewTextHandler(l, &slog.HandlerOptions{Level: l.level, ReplaceAttr: since})).With("host", host)
}

// note adds a line of the test itself.
func (l *logbook) note(msg string, args ...any) {
	l.of("-").Log(context.Background(), slog.LevelWarn, msg, args...)
}

// Write implements io.Writer for the handlers.
func (l *logbook) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lines = append(l.lines, string(bytes.TrimSpace(p)))
	if len(l.lines) > 2*logKept {
		l.lines = append([]string(nil), l.lines[logKept:]...)
	}
	return len(p), nil
}

// stacks logs the stacks of all goroutines if debugging is on.
func (l *logbook) stacks() {
	if l.level > slog.LevelDebug {
		return
	}
	buf := make([]byte, 16<<20)
	l.Write(buf[:runtime.Stack(buf, true)]) //nolint:errcheck // it never fails
}

func (l *logbook) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	lines := l.lines
	if l.level > slog.LevelDebug && len(lines) > logKept {
		lines = lines[len(lines)-logKept:]
	}
	return strings.Join(lines, "\n")
}
