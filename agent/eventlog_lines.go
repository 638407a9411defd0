package agent

import (
	"context"
	"encoding/json"
	"log/slog"
	"time"

	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/eventlog/eventtext"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/troubles/debuginfo"
)

// copyEventsToAgentLog copies events to the agent's log, starting at the given sequence number, until ctx ends. It reads them from the
// recorder, so that a slow log never delays a restart or the leader.
func (l *eventLog) copyEventsToAgentLog(ctx context.Context, from uint64) error {
	for {
		err := l.recorder.Follow(ctx, from, func(e events.Event) bool {
			if level, logged := logLevel(e); logged && l.log.Enabled(ctx, level) {
				l.log.Log(debuginfo.WithoutLogCapture(ctx), level, eventtext.Of(e).Sentence) // left out of debug reports, because the text may quote a copy's output
			}
			return true
		})
		if ctx.Err() != nil {
			return nil
		}
		l.log.Warn("events are not logged for a minute; ganglion events may have them", "error", err)
		sleep.For(ctx, time.Minute)
		from = l.recorder.Last() + 1
	}
}

// logLevel returns the log level of an event, and reports whether the event is logged at all.
func logLevel(e events.Event) (slog.Level, bool) {
	switch e.Kind() {
	case "host.joined", "host.recovered", "host.draining", "host.drained", "host.left", "host.removed",
		"app.started", "app.restarted", "app.reloaded", "app.stopped", "app.moved", "rollout.done":
		return slog.LevelInfo, true
	case "host.failed", "app.unhealthy", "app.fenced", "app.needs_human", "rollout.failed", "rollout.rolledback":
		return slog.LevelWarn, true
	case "app.exited":
		var exit events.AppExited
		if json.Unmarshal(e.Data, &exit) == nil && exit.Code != nil && *exit.Code == 0 {
			return slog.LevelInfo, true
		}
		return slog.LevelWarn, true
	}
	return 0, false
}
