package copies

import (
	"context"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// A diversion raises the load of the other copies at once. Their regular checks would show a queue only after clients have
// given up. So for loadWatchTime, an HTTP check also runs at each loadProbeInterval. Those probes only measure the time.
const (
	loadWatchTime     = time.Minute
	loadProbeInterval = 250 * time.Millisecond
)

// WatchLoad makes the copies of an app on this host report a queue at once, because traffic has just been diverted to them.
// It never blocks.
func (m *Manager) WatchLoad(app string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for id, r := range m.runners {
		if id.App == app {
			wakeup.Send(r.checks.loadWatchAsked)
		}
	}
}

// watchLoad begins a watch of the running instance in place of an earlier one. It needs an HTTP check.
func (c *healthChecker) watchLoad() {
	check := slices.IndexFunc(c.probes, func(p probe) bool { return p.awaitsLateAnswer })
	if check < 0 {
		return
	}

	c.stopLoadWatch()
	instanceCtx, p := c.instanceCtx, c.probes[check]
	ctx, cancel := context.WithTimeout(instanceCtx, loadWatchTime)
	c.endLoadWatch = cancel
	report := func(waited time.Duration) {
		select {
		case c.results <- probeResult{instanceCtx: instanceCtx, result: workload.Probed{Check: check, OnlyTime: true, Took: waited}}:
		case <-ctx.Done():
		}
	}
	c.wg.Go(func() {
		defer cancel()
		for sleep.For(ctx, loadProbeInterval) {
			reportWaitingTime(ctx, p, report)
		}
	})
}

func (c *healthChecker) stopLoadWatch() {
	if c.endLoadWatch != nil {
		c.endLoadWatch()
	}
}

// reportWaitingTime runs a probe, and calls report at each loadProbeInterval until the probe ends.
func reportWaitingTime(ctx context.Context, p probe, report func(waited time.Duration)) {
	ctx, cancel := context.WithTimeout(ctx, p.timeout)
	defer cancel()
	begun, ended := time.Now(), make(chan struct{})
	go func() {
		defer close(ended)
		_ = p.runCatchingPanics(ctx) // the regular probes judge the answer
	}()

	tick := time.NewTicker(loadProbeInterval)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			report(time.Since(begun))
		case <-ended:
			return
		}
	}
}
