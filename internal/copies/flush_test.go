package copies

import (
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/packages"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// A new agent flushes the volumes of a copy before it reports the copy's end.
func TestVolumesAreFlushedBeforeAnExitIsReported(t *testing.T) {
	id := copyOf("db", 0)
	data := func(a *state.Assignment) { a.Data.ID = 5 }
	job, service := assign("db", 0, 7, data, once, withArtifact("sha256:a")), assign("db", 0, 7, data, withArtifact("sha256:a"))
	halted := service
	halted.Placement.Stopped = true
	for name, c := range map[string]struct {
		before, after state.Assignment
		adopted       bool
	}{
		"a job without an agent":          {before: job, after: job},
		"a stopped copy without an agent": {before: service, after: halted},
		"an adopted job without an order": {before: job, after: assign("db", 0, 8, data, once, withArtifact("sha256:gone")), adopted: true},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, r *rig) {
				r.stock("sha256:a", packages.State{Ready: true, Dir: "/a"})
				r.set(c.before)
				r.kill()
				flushed := make(chan struct{})
				var flushes atomic.Int32
				r.cfg.Flush = func(workload.CopyID) error { flushes.Add(1); <-flushed; return nil }
				if !c.adopted {
					r.host.Exit(id, 0)
				}
				r.boot()
				r.set(c.after)
				if c.adopted {
					r.host.Exit(id, 0)
					synctest.Wait()
				}
				if rep := r.report(id); flushes.Load() != 1 || rep.Done != 0 || rep.State == topology.CopyStopped {
					t.Errorf("%d flushes have begun, and the report is %+v", flushes.Load(), rep)
				}
				close(flushed)
				synctest.Wait()
				if rep := r.report(id); !c.adopted && rep.State != topology.CopyStopped {
					t.Errorf("after the flush: %+v", rep)
				}
			})
		})
	}
}
