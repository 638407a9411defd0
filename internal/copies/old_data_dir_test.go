package copies

import (
	"context"
	"errors"
	"maps"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/workloadtest"
)

// finder is a driver that finds displaced copies.
type finder struct {
	*workloadtest.Memory
	host   *workloadtest.Host
	strays map[workload.CopyID]string
	swept  func(kept func(workload.CopyID) bool)
}

func (f finder) Displaced() map[workload.CopyID]string { return f.strays }

func (f finder) EndLeftovers(_ context.Context, kept func(workload.CopyID) bool) error {
	f.swept(kept)
	return nil
}

// Exec passes once the copy has run for some seconds.
func (f finder) Exec(_ context.Context, spec workload.Spec, _ []string) ([]byte, error) {
	for _, inst := range f.host.Running() {
		if inst.Spec.ID == spec.ID && time.Since(inst.Since) >= 5*time.Second {
			return nil, nil
		}
	}
	return nil, errors.New("it is not ready")
}

// A report without the process would hide a displaced copy, and tell the leader that it has ended.
func TestAdoptedCopyIsNeverReportedWithoutItsPIDDuringAgentStart(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		web := copyOf("web", 0)
		r.set(assign("web", 0, 1))
		pass(time.Minute)
		pid, steps := r.report(web).Pid, 0
		r.kill()
		r.cfg.Frozen = func(string) workload.Freeze { // called before each step
			for _, rep := range r.m.Reports() {
				if steps++; rep.Pid != pid {
					t.Errorf("before step %d the copy is reported as %+v, want pid %d", steps, rep, pid)
				}
			}
			return workload.Freeze{}
		}
		r.boot()
		r.set(assign("web", 0, 1))
		pass(time.Minute)
		if steps < 2 {
			t.Errorf("%d steps were seen", steps)
		}
	})
}

// Displaced copies are restarted once the assignments are confirmed, each when the previous one
// is ready. Until then their reports give the reason. A job is not run again.
func TestCopiesOnAMovedDataDirRestartOneByOne(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		ready := check(intent.Check{Type: intent.CheckExec, Command: []string{"environ"}, Every: intent.Second, Grace: intent.Minute})
		slice := state.HostAssignments{MeshID: "m", Host: "h1", Index: 100, Assignments: []state.Assignment{
			assign("web", 0, 5, ready), assign("web", 1, 6, ready), assign("db", 0, 7), assign("job", 0, 8, once),
		}}
		r.m.Set(slice)
		pass(time.Minute)
		before := r.pids()
		r.kill()
		f := finder{Memory: workloadtest.NewMemory(r.host), host: r.host, strays: map[workload.CopyID]string{}}
		for id := range before {
			f.strays[id] = "its STATE_DIR is gone"
		}
		var swept []bool
		f.swept = func(kept func(workload.CopyID) bool) {
			swept = append(swept, kept(copyOf("web", 1)), kept(copyOf("gone", 0)))
		}
		r.cfg.Driver = f
		r.boot()
		r.m.Resume(slice)
		pass(time.Minute)
		r.m.StartWithoutLeader()
		pass(time.Minute)
		if !maps.Equal(before, r.pids()) || len(swept) != 0 {
			t.Fatalf("before the mesh said anything, %v became %v, %v", before, r.pids(), swept)
		}
		if why := r.report(copyOf("web", 0)).Why; !strings.Contains(why, "STATE_DIR") {
			t.Errorf("a stray is reported with %q", why)
		}
		r.m.ConfirmAssignments()
		synctest.Wait()
		now := r.pids()
		if now[copyOf("web", 0)] == before[copyOf("web", 0)] || now[copyOf("web", 1)] != before[copyOf("web", 1)] || now[copyOf("db", 0)] == before[copyOf("db", 0)] {
			t.Errorf("at first %v became %v: want one of each app", before, now)
		}
		pass(time.Minute)
		now = r.pids()
		if now[copyOf("web", 1)] == before[copyOf("web", 1)] || now[copyOf("job", 0)] != before[copyOf("job", 0)] {
			t.Errorf("later %v became %v", before, now)
		}
		if why := r.report(copyOf("web", 1)).Why; why != "" {
			t.Errorf("a restarted copy is reported with %q", why)
		}
		if len(swept) != 2 || !swept[0] || swept[1] {
			t.Errorf("left processes were ended as %v", swept)
		}
	})
}

// The mesh itself was restored from a backup. Copies that it does not know are stopped once it
// confirms the assignments.
func TestUnknownCopiesStopAfterAMeshRestore(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		r.set(assign("web", 0, 5), assign("later", 0, 90))
		pass(time.Minute)
		web := r.pids()[copyOf("web", 0)]
		r.kill()
		r.boot()
		r.m.Resume(state.HostAssignments{MeshID: "m", Host: "h1", Index: 50, Assignments: []state.Assignment{assign("web", 0, 5)}})
		r.m.StartWithoutLeader()
		pass(time.Minute)
		if len(r.pids()) != 2 {
			t.Fatalf("%v run before the mesh has said anything", r.pids())
		}
		r.m.ConfirmAssignments()
		pass(time.Minute)
		if now := r.pids(); len(now) != 1 || now[copyOf("web", 0)] != web {
			t.Errorf("%v run, want web alone, as it was", now)
		}
		r.host.Kill(copyOf("web", 0), syscall.SIGKILL)
		pass(time.Minute)
		if len(r.pids()) != 1 {
			t.Error("a copy that ended was not restarted")
		}
	})
}
