package watch

import (
	"context"

	"github.com/ganglion-mesh/ganglion/internal/dashboard/overview"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

// quickPlans is how many what-if plans are requested without a pause between them.
const quickPlans = 5

// followSinglePointsOfFailure recomputes which hosts are single points of failure whenever hosts or copies have changed. It does so only
// while the mesh is healthy and no rollout is running.
func (w *watcher) followSinglePointsOfFailure(ctx context.Context) {
	for awaitSignal(ctx, w.readRisks) {
		in := w.input()
		if !in.IsHealthyAndStable() || in.Risks.StillValidFor(in) {
			continue
		}
		if risks, ok := w.findSinglePointsOfFailure(ctx, in); ok {
			w.update(func(in *overview.Input) { in.Risks = &risks })
		} else {
			sleep.For(ctx, pollInterval(in))
		}
	}
}

// findSinglePointsOfFailure finds the hosts that are single points of failure. For each candidate, it asks the leader to simulate losing
// that host. It returns false if a request fails, or if hosts or copies change in the meantime.
func (w *watcher) findSinglePointsOfFailure(ctx context.Context, in overview.Input) (overview.Risks, bool) {
	risks, hosts := overview.PossiblyEssentialHosts(in)
	for i, host := range hosts {
		if i >= quickPlans && (!sleep.For(ctx, 4*minRequestInterval(in)) || !risks.StillValidFor(w.input())) {
			return risks, false
		}
		lost, err := simulateHostLoss(ctx, w.client, in.Apps, []string{host})
		if err != nil {
			return risks, false
		}
		if len(lost.Down) > 0 {
			risks.Stops[host] = lost.Down
		}
	}
	return risks, true
}
