package watch

import (
	"context"

	"github.com/ganglion-mesh/ganglion/dashboard/overview"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

// quickPlans is how many what-if plans are requested without a pause between them.
const quickPlans = 5

// followRisks recomputes which hosts are single points of failure, whenever a calm mesh's hosts or copies have changed.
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

// findRisks asks the leader to plan the loss of each host that might stop an app. It gives up when the hosts or copies
// change.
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
