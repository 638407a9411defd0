// Package watch keeps an overview of a mesh current, through the API of one agent. It sends requests only while Run runs,
// and uses only the agent's public API.
package watch

import (
	"context"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/internal/dashboard/overview"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
)

// buildEvery is the minimum time between two overviews.
const buildEvery = 100 * time.Millisecond

// Run calls show with each new overview until ctx ends. The first call follows the first read.
// show runs on the calling goroutine; overviews that arise while it blocks are merged into one.
func Run(ctx context.Context, mesh *client.Client, show func(overview.Overview)) {
	w := &watcher{
		client: mesh, latestInput: overview.Input{History: overview.NewHistory(), RuleLog: overview.NewRuleLog()},
		changed: make(chan struct{}, 1), stale: make(chan struct{}, 1),
		readRisks: make(chan struct{}, 1), readOutputs: make(chan struct{}, 1), readRules: make(chan struct{}, 1),
	}
	var parts sync.WaitGroup
	defer parts.Wait()
	parts.Go(func() { w.followState(ctx) })
	for first := true; awaitSignal(ctx, w.changed); first = false {
		show(w.build())
		wakeup.Send(w.readRules)
		if first { // the replay of events must not delay the first overview
			for _, part := range []func(context.Context){w.followEvents, w.followUsage, w.followFailedVersionLogs, w.followSinglePointsOfFailure, w.followRules} {
				parts.Go(func() { part(ctx) })
			}
		}
		sleep.For(ctx, buildEvery)
	}
}

// watcher is the state of one call of Run. Each follow… method runs as a goroutine that owns some fields of the shared
// overview.Input.
type watcher struct {
	client *client.Client

	mu          sync.Mutex
	latestInput overview.Input // its slices and maps are replaced, never changed

	changed     chan struct{} // signalled when the input has changed
	stale       chan struct{} // signalled when an event shows that the hosts or the mesh must be read again
	readRisks   chan struct{} // wakes followSinglePointsOfFailure after each read of the state
	readOutputs chan struct{} // wakes followFailedVersionLogs after each read of the state
	readRules   chan struct{} // wakes followRules after each overview
}

func (w *watcher) update(change func(in *overview.Input)) {
	w.mu.Lock()
	defer w.mu.Unlock()
	change(&w.latestInput)
	wakeup.Send(w.changed)
}

// input returns a shallow copy of the current input. Callers must not touch its History and RuleLog, which are shared and
// need w.mu.
func (w *watcher) input() overview.Input {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.latestInput
}

func (w *watcher) build() overview.Overview {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	w.latestInput.History.Forget(now)
	w.latestInput.RuleLog.Forget(now)
	return overview.Build(w.latestInput, now)
}

// minRequestInterval returns the minimum time between two requests whose cost grows with the mesh.
func minRequestInterval(in overview.Input) time.Duration {
	n := len(in.Hosts)
	for _, st := range in.Apps {
		n += len(st.Copies)
	}
	return min(200*time.Millisecond+time.Duration(n)*time.Millisecond, 1500*time.Millisecond)
}

// pollInterval returns how often vitals and usage are read.
func pollInterval(in overview.Input) time.Duration {
	return max(5*time.Second, 12*minRequestInterval(in))
}
