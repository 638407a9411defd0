//go:build linux

package agentcmd

import (
	"context"
	"io"
	"log/slog"
)

// logHandler writes the agent's log as text. Under systemd the journal adds the
// time and takes the level from a prefix, so neither is written out.
func logHandler(p Process) slog.Handler {
	if p.Getenv("JOURNAL_STREAM") == "" {
		return slog.NewTextHandler(p.Log, nil)
	}

	opts := &slog.HandlerOptions{ReplaceAttr: func(groups []string, a slog.Attr) slog.Attr {
		if len(groups) == 0 && (a.Key == slog.TimeKey || a.Key == slog.LevelKey) {
			return slog.Attr{}
		}
		return a
	}}

	h := journalHandler{}
	for i, prefix := range []string{"<7>", "<6>", "<4>", "<3>"} {
		h[i] = slog.NewTextHandler(prefixWriter{p.Log, prefix}, opts)
	}
	return h
}

// journalHandler is a slog.Handler for the systemd journal. It holds one handler each for debug, info, warning and error,
// which differ in the priority prefix that they write.
type journalHandler [4]slog.Handler

func (h journalHandler) forLevel(l slog.Level) slog.Handler {
	switch {
	case l >= slog.LevelError:
		return h[3]
	case l >= slog.LevelWarn:
		return h[2]
	case l >= slog.LevelInfo:
		return h[1]
	}
	return h[0]
}

// Enabled implements slog.Handler.
func (h journalHandler) Enabled(ctx context.Context, l slog.Level) bool {
	return h.forLevel(l).Enabled(ctx, l)
}

// Handle implements slog.Handler.
func (h journalHandler) Handle(ctx context.Context, r slog.Record) error {
	return h.forLevel(r.Level).Handle(ctx, r)
}

// WithAttrs implements slog.Handler.
func (h journalHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	for i := range h {
		h[i] = h[i].WithAttrs(attrs)
	}
	return h
}

// WithGroup implements slog.Handler.
func (h journalHandler) WithGroup(name string) slog.Handler {
	for i := range h {
		h[i] = h[i].WithGroup(name)
	}
	return h
}

// prefixWriter puts a prefix before each write. slog writes a record at once, so each record and its prefix stay in one
// write.
type prefixWriter struct {
	w      io.Writer
	prefix string
}

func (p prefixWriter) Write(b []byte) (int, error) {
	if _, err := p.w.Write(append([]byte(p.prefix), b...)); err != nil {
		return 0, err
	}
	return len(b), nil
}
