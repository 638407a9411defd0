package watch

import (
	"context"

	"github.com/ganglion-mesh/ganglion/dashboard/overview"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

// quickPlans is how many what-if plans are requested without a pause between them.
const quickPlans = 5

// followRisks recomputes which hosts are single points of failure whenever hosts or copies have changed. It does so only
// while the mesh is healthy and no rollout is running.
func (w *watcher) followRisks(ctx context.Context) {
	for awaitSignal(ctx, w.readRisks) {
		in := w.input()
		if !in.Calm() || in.Risks.Cover(in) {
			continue
		}
		if risks, ok := w.findRisks(ctx, in); ok {
			w.update(func(in *overview.Input) { in.Risks = &risks })
		} else {
			sleep.For(ctx, pollInterval(in))
		}
	}
}

// findRisks finds the hosts that are single points of failure. For each candidate, it asks the leader to simulate losing
// that host. It returns false if a request fails, or if hosts or copies change in the meantime.
func (w *watcher) findRisks(ctx context.Context, in overview.Input) (overview.Risks, bool) {
	risks, hosts := overview.Candidates(in)
	for i, host := range hosts {
		if i >= quickPlans && (!sleep.For(ctx, 4*minRequestInterval(in)) || !risks.Cover(w.input())) {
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
