package agent

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
)

// aheadCheckInterval is the time between two checks of whether this host's assignments are newer than the leader's. The
// check runs only after an attempt to update the assignments has failed.
const aheadCheckInterval = 5 * time.Second

const aheadNote = "its assignments are newer than the mesh's, so it ignores the mesh's: the voters' log was put back from a backup. " +
	"Apply the lost changes again; if this note stays, stop the agent there, delete " + fileAssignments + " in its data_dir, and start it"

// warnWhileAheadOfLeader shows a host warning while the stored assignments are newer than the leader's, as after the Raft
// log was restored from a backup. It checks only when the watchFailed flag shows that an update of the assignments has
// failed. It asks the leader, because any other voter may lag.
func (w *assignmentWatch) warnWhileAheadOfLeader(ctx context.Context, watchFailed *atomic.Bool) {
	for sleep.For(ctx, sleep.UntilNextTick(aheadCheckInterval)) {
		// Read the stored assignments before asking the leader. Otherwise an update that arrives between the two reads would
		// make the leader's answer look outdated.
		stored := w.assignments.Current()
		if !watchFailed.Swap(false) || stored.Gone != nil {
			continue
		}
		switch assigned, err := w.readFromLeader(ctx); {
		case err != nil:
			watchFailed.Store(true)
		case assigned.Index > 0 && areAssignmentsOlder(assigned, stored): // index 0 means that the host is not on the mesh's roster
			watchFailed.Store(true)
			w.warnings.Set(troubles.HostFault, "assignments", aheadNote)
		default:
			w.warnings.Set(troubles.HostFault, "assignments", "")
		}
	}
}
