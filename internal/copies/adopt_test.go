package copies

import (
	"maps"
	"syscall"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
)

// Assignments that were restored from a backup lack later placements. Running copies are left
// alone until newer assignments arrive.
func TestOutdatedAssignmentsDoNotStopRunningCopies(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		web, db := assign("web", 0, 5), assign("db", 0, 90)
		r.set(web, db)
		pass(time.Minute)
		before := r.pids()
		r.kill()
		r.boot()
		r.m.Resume(state.HostAssignments{MeshID: "m", Host: "h1", Index: 50, Assignments: []state.Assignment{web, assign("gone", 0, 7)}})
		r.m.StartWithoutLeader()
		pass(time.Minute)
		if now := r.pids(); len(now) != 2 || !maps.Equal(before, now) {
			t.Fatalf("by an old slice %v became %v", before, now)
		}
		if err := r.m.Purge(t.Context(), copyOf("db", 0)); err == nil {
			t.Error("what a running copy keeps was removed")
		}
		r.set(web, db)
		pass(time.Minute)
		if now := r.pids(); !maps.Equal(before, now) {
			t.Fatalf("by the present slice %v became %v", before, now)
		}
		r.host.Kill(copyOf("db", 0), syscall.SIGKILL)
		pass(time.Minute)
		if r.pids()[copyOf("db", 0)] == 0 {
			t.Error("a copy that ended was not restarted")
		}
	})
}
