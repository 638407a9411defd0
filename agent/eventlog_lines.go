package agent

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/pause"
)

// logFrom writes the events from a seq on to the agent's log, until ctx ends. It follows the
// recorder, so that a slow log never delays a restart or the leader.
func (l *eventLog) logFrom(ctx context.Context, from uint64) error {
	for {
		err := l.recorder.Follow(ctx, from, func(e events.Event) bool {
			if level, line := logLine(e); line != "" {
				l.log.Log(ctx, level, line)
			}
			return true
		})
		if ctx.Err() != nil {
			return nil
		}
		l.log.Warn("events are not logged for a minute; ganglion events may have them", "error", err)
		pause.For(ctx, time.Minute)
		from = l.recorder.Last() + 1
	}
}

// logLine returns an event as a sentence, or "" if the log does not need it.
func logLine(e events.Event) (slog.Level, string) {
	data, err := e.Payload()
	if err != nil {
		return slog.LevelInfo, ""
	}
	switch area, name, _ := strings.Cut(e.Subject, "/"); area {
	case "host":
		return hostLine("host "+name, data)
	case "app":
		return copyLine(name, data)
	case "rollout":
		return rolloutLine(name, data)
	}
	return slog.LevelInfo, ""
}

func hostLine(host string, data events.Payload) (slog.Level, string) {
	switch d := data.(type) {
	case *events.HostJoined:
		return slog.LevelInfo, host + " joined the mesh"
	case *events.HostFailed:
		return slog.LevelWarn, host + " is lost" + because(d.Reason)
	case *events.HostRecovered:
		return slog.LevelInfo, host + " is back"
	case *events.HostDraining:
		return slog.LevelInfo, host + " is being drained"
	case *events.HostDrained:
		return slog.LevelInfo, host + " is drained"
	case *events.HostLeft:
		return slog.LevelInfo, host + " left the mesh"
	case *events.HostRemoved:
		return slog.LevelInfo, host + " was removed"
	}
	return slog.LevelInfo, ""
}

func copyLine(name string, data events.Payload) (slog.Level, string) {
	switch d := data.(type) {
	case *events.AppStarted:
		return slog.LevelInfo, fmt.Sprintf("%s started: version %s, pid %d", name, d.Version, d.Pid)
	case *events.AppRestarted:
		return slog.LevelInfo, fmt.Sprintf("%s was restarted: pid %d", name, d.Pid)
	case *events.AppExited:
		return exitLine(name, d)
	case *events.AppUnhealthy:
		return slog.LevelWarn, fmt.Sprintf("%s fails its %s check%s", name, d.Check, because(d.Error))
	case *events.AppStopped:
		if strings.HasPrefix(d.Reason, "stopped") { // the leader's order, also for a move; the host knows no cause
			return slog.LevelInfo, name + " was stopped"
		}
		return slog.LevelInfo, name + " was stopped" + because(d.Reason)
	case *events.AppFenced:
		return slog.LevelWarn, name + " lost its lease and was stopped" + because(d.Reason)
	case *events.AppMoved:
		return slog.LevelInfo, fmt.Sprintf("%s moved from %s to %s%s", name, d.From, d.To, because(d.Reason))
	case *events.AppNeedsHuman:
		return slog.LevelWarn, name + " keeps failing" + because(d.Reason)
	}
	return slog.LevelInfo, ""
}

func exitLine(name string, d *events.AppExited) (slog.Level, string) {
	ran := time.Duration(d.RanMS) * time.Millisecond
	if d.Code == nil {
		return slog.LevelWarn, fmt.Sprintf("%s ended after %v: %s", name, ran, cmp.Or(d.Signal, "the exit code is unknown"))
	}
	level := slog.LevelWarn
	if *d.Code == 0 {
		level = slog.LevelInfo
	}
	return level, fmt.Sprintf("%s exited with code %d after %v", name, *d.Code, ran)
}

func rolloutLine(app string, data events.Payload) (slog.Level, string) {
	switch d := data.(type) {
	case *events.RolloutDone:
		return slog.LevelInfo, fmt.Sprintf("app %s runs version %s", app, d.Version)
	case *events.RolloutFailed:
		return slog.LevelWarn, fmt.Sprintf("version %s of app %s failed%s", d.Version, app, because(d.Reason))
	case *events.RolloutRolledback:
		return slog.LevelWarn, fmt.Sprintf("app %s was rolled back to version %s", app, d.To)
	}
	return slog.LevelInfo, ""
}

// because formats a reason as the end of a line. A reason may hold output of a copy, so it is cut.
func because(reason string) string {
	if reason == "" {
		return ""
	}
	return fmt.Sprintf(": %.300s", reason)
}
