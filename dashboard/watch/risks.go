package watch

import (
	"context"

	"github.com/ganglion-mesh/ganglion/dashboard/overview"
	"github.com/ganglion-mesh/ganglion/internal/pause"
)

// quickPlans is how many plans follow each other without a pause.
const quickPlans = 5

// followRisks finds the hosts that the mesh cannot lose, whenever a calm mesh has a new layout.
func (w *watcher) followRisks(ctx context.Context) {
	for awaitSignal(ctx, w.readRisks) {
		in := w.input()
		if !in.Calm() || in.Risks.Cover(in) {
			continue
		}
		if risks, ok := w.findRisks(ctx, in); ok {
			w.update(func(in *overview.Input) { in.Risks = &risks })
		} else {
			pause.For(ctx, tick(in))
		}
	}
}

// findRisks plans the loss of each host that matters. It gives up when the layout changes.
func (w *watcher) findRisks(ctx context.Context, in overview.Input) (overview.Risks, bool) {
	risks, hosts := overview.Candidates(in)
	for i, host := range hosts {
		if i >= quickPlans && (!pause.For(ctx, 4*gap(in)) || !risks.Cover(w.input())) {
			return risks, false
		}
		lost, err := plan(ctx, w.client, in.Apps, []string{host})
		if err != nil {
			return risks, false
		}
		if len(lost.Down) > 0 {
			risks.Stops[host] = lost.Down
		}
	}
	return risks, true
}
