package consensus

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
)

// repeatAfter is the minimum interval between two identical Raft messages above debug level. Raft would otherwise
// report a dead server several times a second.
const repeatAfter = 10 * time.Second

// raftLogger implements hclog.Logger over slog. It lowers raft's levels by one: a raft
// error, such as a peer that did not answer, is a warning here.
type raftLogger struct {
	logger  *slog.Logger
	name    string
	args    []any
	limiter *logLimiter
}

var _ hclog.Logger = (*raftLogger)(nil)

func newRaftLogger(logger *slog.Logger) *raftLogger {
	return &raftLogger{logger: logger, name: "raft", limiter: &logLimiter{last: map[string]time.Time{}}}
}

// logLimiter rate-limits log messages by remembering when each was last written. Raft's messages are constants, so the
// map stays small.
type logLimiter struct {
	mu   sync.Mutex
	last map[string]time.Time
}

func (l *logLimiter) allow(msg string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	if last, ok := l.last[msg]; ok && now.Sub(last) < repeatAfter {
		return false
	}
	l.last[msg] = now
	return true
}

func slogLevel(l hclog.Level) slog.Level {
	switch l {
	case hclog.Error:
		return slog.LevelWarn
	case hclog.Warn:
		return slog.LevelInfo
	default:
		return slog.LevelDebug
	}
}

// isRoutineMessage reports whether a Raft log message is useful only for debugging. Most of Raft's warnings are normal
// steps of an election or of a server that catches up. Of the errors about an unreachable server, only the failed
// heartbeat is worth reporting.
func isRoutineMessage(level hclog.Level, msg string, args []any) bool {
	switch msg {
	case "failed to contact quorum of nodes, stepping down", "failed to append entry", "failed to get log entry":
		return false
	case "failed to appendEntries to", "failed to pipeline appendEntries", "failed to start pipeline replication to":
		return true
	}
	return level == hclog.Warn || slices.ContainsFunc(args, func(a any) bool {
		err, ok := a.(error)
		return ok && errors.Is(err, net.ErrClosed) // this agent is shutting down
	})
}

// Log writes one message.
func (l *raftLogger) Log(level hclog.Level, msg string, args ...any) {
	to := slogLevel(level)
	if isRoutineMessage(level, msg, args) {
		to = slog.LevelDebug
	}
	if !l.logger.Enabled(context.Background(), to) {
		return
	}
	if to > slog.LevelDebug && !l.limiter.allow(msg) {
		to = slog.LevelDebug
	}
	l.logger.Log(context.Background(), to, l.name+": "+msg, formatLazyArgs(args)...)
}

// formatLazyArgs turns hclog's lazily formatted values into strings.
func formatLazyArgs(args []any) []any {
	for i, a := range args {
		if f, ok := a.(hclog.Format); ok && len(f) > 0 {
			args[i] = fmt.Sprintf(fmt.Sprint(f[0]), f[1:]...)
		}
	}
	return args
}

func (l *raftLogger) Trace(string, ...any)          {}
func (l *raftLogger) Debug(msg string, args ...any) { l.Log(hclog.Debug, msg, args...) }
func (l *raftLogger) Info(msg string, args ...any)  { l.Log(hclog.Info, msg, args...) }
func (l *raftLogger) Warn(msg string, args ...any)  { l.Log(hclog.Warn, msg, args...) }
func (l *raftLogger) Error(msg string, args ...any) { l.Log(hclog.Error, msg, args...) }
func (l *raftLogger) enabled(level hclog.Level) bool {
	return l.logger.Enabled(context.Background(), slogLevel(level))
}
func (l *raftLogger) IsTrace() bool                    { return false }
func (l *raftLogger) IsDebug() bool                    { return l.enabled(hclog.Debug) }
func (l *raftLogger) IsInfo() bool                     { return l.enabled(hclog.Info) }
func (l *raftLogger) IsWarn() bool                     { return l.enabled(hclog.Warn) }
func (l *raftLogger) IsError() bool                    { return l.enabled(hclog.Error) }
func (l *raftLogger) ImpliedArgs() []any               { return l.args }
func (l *raftLogger) Name() string                     { return l.name }
func (l *raftLogger) ResetNamed(n string) hclog.Logger { return l.derive(n, nil) }
func (l *raftLogger) Named(n string) hclog.Logger      { return l.derive(l.name+"."+n, nil) }
func (l *raftLogger) With(args ...any) hclog.Logger    { return l.derive(l.name, args) }
func (l *raftLogger) SetLevel(hclog.Level)             {}
func (l *raftLogger) GetLevel() hclog.Level            { return hclog.NoLevel }

func (l *raftLogger) derive(name string, args []any) hclog.Logger {
	return &raftLogger{logger: l.logger.With(formatLazyArgs(args)...), name: name, args: append(l.args[:len(l.args):len(l.args)], args...), limiter: l.limiter}
}

// StandardLogger returns an adapter for code that needs a *log.Logger.
func (l *raftLogger) StandardLogger(*hclog.StandardLoggerOptions) *log.Logger {
	return log.New(l.StandardWriter(nil), "", 0)
}

// StandardWriter returns a writer that logs each line as a message.
func (l *raftLogger) StandardWriter(*hclog.StandardLoggerOptions) io.Writer {
	return lineWriter{l}
}

type lineWriter struct{ l *raftLogger }

func (w lineWriter) Write(p []byte) (int, error) {
	for line := range bytes.Lines(p) {
		w.l.Info(strings.TrimSpace(string(line)))
	}
	return len(p), nil
}
