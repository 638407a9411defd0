package copies

import (
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

func TestTimeoutOfAJobSurvivesItsAgent(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		job := copyOf("job", 0)
		a := assign("job", 0, 7, once, func(a *topology.Assignment) { a.Spec.Run.Timeout = intent.Hour })
		r.set(a)
		for _, want := range []topology.CopyState{topology.CopyRunning, topology.CopyRunning, topology.CopyFailed, topology.CopyFailed} {
			r.kill()
			r.boot()
			r.set(a)
			pass(25 * time.Minute)
			if rep := r.report(job); rep.State != want || r.startsOf(job) != 1 {
				t.Fatalf("after %s and %d starts: %+v", time.Since(r.begun), r.startsOf(job), rep)
			}
		}
	})
}
