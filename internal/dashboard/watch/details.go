package watch

import (
	"cmp"
	"context"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/dashboard/overview"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
)

// followEvents streams the mesh's events into the History and the RuleLog. After a reconnect, the agent sends the last hour again.
// Duplicates are skipped by remembering the latest event seen from each host.
func (w *watcher) followEvents(ctx context.Context) {
	last := map[string]events.Event{} // by host
	var retry sleep.Backoff
	for {
		for e, err := range w.client.Events(ctx, client.EventOptions{Follow: true, Since: overview.Past}) {
			if err != nil { // followState reports an agent that does not answer
				continue
			}
			retry.Reset()
			if latest := last[e.Source]; e.Seq <= latest.Seq && !e.Time.After(latest.Time) { // compare times too, because a host that rejoins restarts its seq at 1
				continue
			}
			last[e.Source] = e.Event
			w.update(func(in *overview.Input) {
				in.History.Add(e.Event)
				in.RuleLog.Add(e.Event)
			})
			if area, _, _ := strings.Cut(e.Kind(), "."); e.Kind() != "host.vitals" && (area == "host" || area == "leader" || area == "freeze") {
				wakeup.Send(w.stale) // force a re-read, because these events do not end the long poll for status
			}
		}
		if !retry.Wait(ctx) {
			return
		}
	}
}

// followUsage periodically reads the copies' CPU time and memory, and the ingress traffic. The second reading comes early,
// because a rate needs two.
func (w *watcher) followUsage(ctx context.Context) {
	var before []api.HostUsage
	var previousTime time.Time
	for wait := time.Second; ; wait = pollInterval(w.input()) {
		reading, cancel := context.WithTimeout(ctx, readTimeout)
		readTime := time.Now()
		current, _ := w.client.Usage(reading) // after an error, no usage is shown
		cancel()
		rates, traffic := overview.ResourceUsageByCopy(before, current, readTime.Sub(previousTime)),
			overview.TrafficRates(before, current, readTime.Sub(previousTime))
		w.update(func(in *overview.Input) { in.Usage, in.Traffic = rates, traffic })
		if before, previousTime = current, readTime; !sleep.For(ctx, wait) {
			return
		}
	}
}

// outputLines is how many lines of a failed version's output are shown.
const outputLines = 6

// followFailedVersionLogs reads the last output of each failed version, once. It repeats a read that the loss of the
// agent or of the leader has ended.
func (w *watcher) followFailedVersionLogs(ctx context.Context) {
	for awaitSignal(ctx, w.readOutputs) {
		in, outputs := w.input(), map[troubles.Failure][]string{}
		for _, st := range in.Apps {
			f, failed := troubles.FailureOf(st)
			if lines, ok := in.Outputs[f]; ok {
				outputs[f] = lines
			} else if failed && in.Fault == nil {
				if lines, err := w.lastOutput(ctx, f); !client.Transient(err) {
					outputs[f] = lines
				}
			}
		}
		if len(outputs)+len(in.Outputs) > 0 {
			w.update(func(in *overview.Input) { in.Outputs = outputs })
		}
	}
}

// lastOutput returns the last log lines of a failed version. It returns nothing if the logs have disappeared along with the
// copy or its host. That is acceptable, because the rollout's error message includes one log line anyway.
func (w *watcher) lastOutput(ctx context.Context, f troubles.Failure) (lines []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	query := client.LogOptions{Version: f.Version, Tail: outputLines}
	start := 0
	err = Output(ctx, w.client, cmp.Or(f.Copy, f.App), query, func(more []OutputLine) bool {
		for _, l := range more {
			if l.start > start { // keep only the latest start, because a copy that keeps failing repeats itself
				lines, start = nil, l.start
			}
			lines = append(lines, l.Text)
		}
		return true
	})
	return lines[max(0, len(lines)-outputLines):], err
}

func awaitSignal(ctx context.Context, signal <-chan struct{}) bool {
	select {
	case <-ctx.Done():
		return false
	case <-signal:
		return true
	}
}
