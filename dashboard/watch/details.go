package watch

import (
	"cmp"
	"context"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/dashboard/overview"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/notify"
	"github.com/ganglion-mesh/ganglion/internal/pause"
)

// followEvents fills the History. After a break it replays the past, and skips each host's
// events up to the last one that it has.
func (w *watcher) followEvents(ctx context.Context) {
	last := map[string]events.Event{} // by host
	var retry pause.Backoff
	for {
		query := url.Values{"follow": {"true"}, "since": {overview.Past.String()}}
		_ = w.client.Stream(ctx, "/v1/events", query, func(line []byte) bool { // followState reports an agent that does not answer
			retry.Reset()
			e, err := events.Parse(line)
			if had := last[e.Source]; err != nil || e.Seq <= had.Seq && !e.Time.After(had.Time) { // a host that joins again counts from 1
				return true
			}
			last[e.Source] = e
			w.update(func(in *overview.Input) { in.History.Add(e) })
			if area, _, _ := strings.Cut(e.Kind(), "."); e.Kind() != "host.vitals" && (area == "host" || area == "leader" || area == "freeze") {
				notify.Send(w.stale) // the cursor of the status does not cover these
			}
			return true
		})
		if !retry.Wait(ctx) {
			return
		}
	}
}

// followUsage reads the CPU time and memory of the copies. The second reading comes early,
// because a rate needs two.
func (w *watcher) followUsage(ctx context.Context) {
	var before []api.HostUsage
	var then time.Time
	for wait := time.Second; ; wait = tick(w.input()) {
		var now []api.HostUsage
		reading, cancel := context.WithTimeout(ctx, readTimeout)
		at := time.Now()
		_ = w.client.Get(reading, "/v1/usage", nil, &now) // an agent of an earlier release has no usage
		cancel()
		rates := overview.Rates(before, now, at.Sub(then))
		w.update(func(in *overview.Input) { in.Usage = rates })
		if before, then = now, at; !pause.For(ctx, wait) {
			return
		}
	}
}

// outputLines is how many lines of a failed version are shown.
const outputLines = 6

// followOutputs reads the last output of each failed version, once.
func (w *watcher) followOutputs(ctx context.Context) {
	for awaitSignal(ctx, w.readOutputs) {
		in, outputs := w.input(), map[overview.Failure][]string{}
		for _, st := range in.Apps {
			f, failed := overview.FailureOf(st)
			if lines, ok := in.Outputs[f]; ok {
				outputs[f] = lines
			} else if failed && in.Fault == nil {
				outputs[f] = w.lastOutput(ctx, f)
			}
		}
		if len(outputs)+len(in.Outputs) > 0 {
			w.update(func(in *overview.Input) { in.Outputs = outputs })
		}
	}
}

// lastOutput returns nothing if the output is gone with its copy or its host. The reason of the
// failure still quotes one line of it.
func (w *watcher) lastOutput(ctx context.Context, f overview.Failure) (lines []string) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	query := url.Values{"version": {f.Version}, "tail": {strconv.Itoa(outputLines)}}
	start := 0
	_ = Output(ctx, w.client, cmp.Or(f.Copy, f.App), query, func(more []OutputLine) bool {
		for _, l := range more {
			if l.start > start { // a copy that keeps failing repeats itself
				lines, start = nil, l.start
			}
			lines = append(lines, l.Text)
		}
		return true
	})
	return lines[max(0, len(lines)-outputLines):]
}

func awaitSignal(ctx context.Context, signal <-chan struct{}) bool {
	select {
	case <-ctx.Done():
		return false
	case <-signal:
		return true
	}
}
