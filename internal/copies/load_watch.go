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
func (c *healthChecker) watchLoad(slowAfter func(check int) time.Duration) {
	check := slices.IndexFunc(c.probes, func(p probe) bool { return p.awaitsLateAnswer })
	if check < 0 {
		return
	}

	c.stopLoadWatch()
	instanceCtx, p, limit := c.instanceCtx, c.probes[check], slowAfter(check)
	ctx, cancel := context.WithTimeout(instanceCtx, loadWatchTime)
	c.endLoadWatch = cancel
	probeOnce := func() {
		if answersWithin(ctx, p, limit) || ctx.Err() != nil {
			return
		}
		select {
		case c.results <- probeResult{instanceCtx: instanceCtx, result: workload.Probed{Check: check, Slow: true, Took: limit}}:
		case <-ctx.Done():
		}
	}
	c.wg.Go(func() {
		defer cancel()
		for sleep.For(ctx, loadProbeInterval) {
			c.wg.Go(probeOnce) // a probe that waits must not delay the next, because the queue grows meanwhile
		}
	})
}

func (c *healthChecker) stopLoadWatch() {
	if c.endLoadWatch != nil {
		c.endLoadWatch()
	}
}

// answersWithin reports whether a probe ends in time. The regular probes judge the answer.
func answersWithin(ctx context.Context, p probe, limit time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	begun := time.Now()
	_ = p.runCatchingPanics(ctx)
	return time.Since(begun) < limit
}
