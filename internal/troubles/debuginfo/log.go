package debuginfo

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"path"
	"reflect"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/lib/panics"
)

// Limits of a Log, in bytes: for all lines together, and for one message or value.
const (
	maxLog  = 64 << 10
	maxText = 4 << 10
)

// Log keeps the last lines that an agent has logged, from level info on. The zero value is ready,
// and safe for concurrent use.
type Log struct {
	mu    sync.Mutex
	lines []logLine
	size  int
}

// logLine is one log record, with its attributes both unredacted and redacted. Which form a bug report shows depends on the
// Go package that logged the record. That package is looked up from pc only when a report is made, because the lookup keeps
// the executable's symbol tables in memory.
type logLine struct {
	at                   time.Time
	level                slog.Level
	pc                   uintptr
	message              string
	unredacted, redacted string
}

func (l logLine) size() int { return 96 + len(l.message) + len(l.unredacted) + len(l.redacted) }

// WrapLogger returns a logger that writes to next and to l.
func (l *Log) WrapLogger(next *slog.Logger) *slog.Logger {
	return slog.New(slog.NewMultiHandler(next.Handler(), handler{log: l}))
}

type skipLogCaptureKey struct{}

// WithoutLogCapture returns a context that keeps log messages out of bug reports. Use it when a message is not a constant, and so may
// contain secrets.
func WithoutLogCapture(ctx context.Context) context.Context {
	return context.WithValue(ctx, skipLogCaptureKey{}, true)
}

func (l *Log) add(one logLine) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lines, l.size = append(l.lines, one), l.size+one.size()
	old := 0
	for ; l.size > maxLog; old++ {
		l.size -= l.lines[old].size()
	}
	l.lines = slices.Delete(l.lines, 0, old)
}

// Text returns the kept lines for a bug report, redacted, each with its source location.
func (l *Log) Text() []byte {
	l.mu.Lock()
	lines := slices.Clone(l.lines)
	l.mu.Unlock()
	module := strings.TrimSuffix(reflect.TypeFor[Log]().PkgPath(), "internal/troubles/debuginfo")
	urls := regexp.MustCompile(`([a-z][a-z0-9+]*://)\S+`)
	var out bytes.Buffer
	for _, one := range lines {
		from, _ := runtime.CallersFrames([]uintptr{one.pc}).Next()
		pkg, _, _ := strings.Cut(strings.TrimPrefix(from.Function, module), ".")
		attrs := one.redacted
		if slices.Contains(allowedPackages, pkg) {
			attrs = one.unredacted
		}
		text := urls.ReplaceAllString(fmt.Sprintf("%q%s", one.message, attrs), "$1"+omitted)
		fmt.Fprintf(&out, "%s %s %s/%s:%d %s\n", one.at.UTC().Format("2006-01-02T15:04:05.000Z"), one.level, pkg, path.Base(from.File), from.Line, text)
	}
	return out.Bytes()
}

// handler is the slog.Handler of a Log. It flattens groups.
type handler struct {
	log   *Log
	attrs []slog.Attr
}

func (h handler) Enabled(ctx context.Context, level slog.Level) bool {
	return level >= slog.LevelInfo && ctx.Value(skipLogCaptureKey{}) == nil
}

func (h handler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return handler{h.log, slices.Concat(h.attrs, attrs)}
}

func (h handler) WithGroup(string) slog.Handler { return h }

func (h handler) Handle(_ context.Context, r slog.Record) error {
	var unredacted, redacted strings.Builder
	add := func(a slog.Attr) bool {
		v := a.Value.Resolve()
		fmt.Fprintf(&unredacted, " %s=%.*q", a.Key, maxText, v)
		fmt.Fprintf(&redacted, " %s=%.*q", a.Key, maxText, redactAttr(a.Key, v))
		return true
	}
	for _, a := range h.attrs {
		add(a)
	}
	r.Attrs(add)
	h.log.add(logLine{r.Time, r.Level, r.PC, fmt.Sprintf("%.*s", maxText, r.Message), unredacted.String(), redacted.String()})
	return nil
}

// redactAttr returns a form of a log attribute that is safe for a bug report. It keeps numbers, times and the values of
// allow-listed keys, and omits other text.
func redactAttr(key string, v slog.Value) string {
	if err, ok := v.Any().(error); ok {
		return redactError(err)
	}
	if kind := v.Kind(); slices.Contains(allowedLogKeys, key) || kind != slog.KindString && kind != slog.KindAny && kind != slog.KindGroup {
		return v.String()
	}
	return omitted
}

// redactError returns only the part of an error that has a fixed text, and so cannot contain a secret.
func redactError(err error) string {
	if bug, ok := errors.AsType[*panics.Error](err); ok {
		return bug.Error()
	}
	if errno, ok := errors.AsType[syscall.Errno](err); ok {
		return omitted + ": " + errno.Error()
	}
	for _, known := range []error{context.DeadlineExceeded, context.Canceled, io.ErrUnexpectedEOF, io.EOF} {
		if errors.Is(err, known) {
			return omitted + ": " + known.Error()
		}
	}
	if refused, ok := errors.AsType[*api.Error](err); ok {
		return omitted + ": " + string(refused.Code)
	}
	return omitted
}
