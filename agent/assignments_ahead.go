package agent

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/health"
	"github.com/ganglion-mesh/ganglion/internal/pause"
)

// aheadEvery is how often a host that gets no assignments compares its own with the leader's.
const aheadEvery = 5 * time.Second

const aheadNote = "its assignments are newer than the mesh's, so it ignores the mesh's: the voters' log was put back from a backup. " +
	"Apply the lost changes again; if this note stays, stop the agent there, delete " + fileAssignments + " in its data_dir, and start it"

// noteIfAhead keeps a host note while the stored assignments are newer than the leader's.
// It asks the leader only after the watch has set failed. A voter's answer would prove
// nothing, because a voter may lag.
func (w *assignmentWatch) noteIfAhead(ctx context.Context, failed *atomic.Bool) {
	for pause.For(ctx, pause.Tick(aheadEvery)) {
		stored := w.assignments.Current() // before the linearizable read, which then cannot be older
		if !failed.Swap(false) || stored.Gone != nil {
			continue
		}
		switch sl, err := w.confirmed(ctx); {
		case err != nil:
			failed.Store(true)
		case sl.Index > 0 && older(sl, stored): // 0: the host is not on the roster
			failed.Store(true)
			w.notes.Set(health.HostFault, "assignments", aheadNote)
		default:
			w.notes.Set(health.HostFault, "assignments", "")
		}
	}
}
