package agent

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/health"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

// aheadCheckInterval is how often a host whose watch fails checks whether its assignments are newer than the leader's.
const aheadCheckInterval = 5 * time.Second

const aheadNote = "its assignments are newer than the mesh's, so it ignores the mesh's: the voters' log was put back from a backup. " +
	"Apply the lost changes again; if this note stays, stop the agent there, delete " + fileAssignments + " in its data_dir, and start it"

// warnWhileAheadOfLeader sets a host note while the stored assignments are newer than the leader's. It compares them only
// after a failed watch has set watchFailed. It reads from the leader, because any other voter may lag.
func (w *assignmentWatch) warnWhileAheadOfLeader(ctx context.Context, watchFailed *atomic.Bool) {
	for sleep.For(ctx, sleep.Tick(aheadCheckInterval)) {
		stored := w.assignments.Current() // read first, so that the leader's linearizable answer cannot look older through a race
		if !watchFailed.Swap(false) || stored.Gone != nil {
			continue
		}
		switch assigned, err := w.readFromLeader(ctx); {
		case err != nil:
			watchFailed.Store(true)
		case assigned.Index > 0 && areAssignmentsOlder(assigned, stored): // index 0 means that the host is not on the mesh's roster
			watchFailed.Store(true)
			w.notes.Set(health.HostFault, "assignments", aheadNote)
		default:
			w.notes.Set(health.HostFault, "assignments", "")
		}
	}
}
