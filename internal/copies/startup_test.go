//go:build linux

package copies

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
	"github.com/ganglion-mesh/ganglion/internal/workload/workloadtest"
)

func TestSignalsDoNotReachBefore(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		web := copyOf("web", 0)
		a := assign("web", 0, 1, func(a *state.Assignment) { a.Spec.Run.Before = workloadtest.Working(time.Minute) })
		r.set(a)
		pass(time.Second)
		if err := r.m.Signal(t.Context(), web, syscall.SIGTERM, func() error { return nil }); !errors.Is(err, errBeforeRuns) {
			t.Errorf("a rule's signal: %v", err)
		}

		a.Placement.Generation, a.Placement.Reload = 2, state.Reload{Since: 1, Signal: 2}
		r.set(a)
		pass(30 * time.Second)
		if rep := r.report(web); rep.Ready || rep.Generation != 2 || r.startsOf(web) != 1 || r.host.Secret(web, "").Hangups != 0 {
			t.Errorf("after a reload: %d starts, %d SIGHUP, %+v", r.startsOf(web), r.host.Secret(web, "").Hangups, rep)
		}
		if pass(time.Minute); !r.report(web).Ready {
			t.Errorf("%+v", r.report(web))
		}
	})
}

// The check fails from the start, and the programs work until the test lets them go on.
func TestChecksSpareRealProgramsWhileTheyWork(t *testing.T) {
	tiertest.Heavy(t, "runs real processes")
	r, open := realRig(t)
	d := open()
	defer d.Close()
	r.boot()
	defer r.kill()

	gates := filepath.Dir(r.cfg.Dir)
	work := `until test -e ` + gates + `/go; do head -c 1000000 /dev/zero >/dev/null; sleep 0.1; done; `
	const serve = `: >"$STATE_DIR/up"; exec sleep 1000`
	strict := func(a *state.Assignment) {
		a.Spec.Update.Deadline = 3 * intent.Second
		a.Spec.Checks = []intent.Check{{
			Type: intent.CheckExec, Command: []string{"/bin/sh", "-c", `test -e "$STATE_DIR/up"`},
			Grace: 2 * intent.Second, Every: intent.Second / 4, Timeout: 10 * intent.Second, Failures: 2,
		}}
	}
	before := func(a *state.Assignment) { a.Spec.Run.Before = []string{"/bin/sh", "-c", work} }
	r.m.Set(state.HostAssignments{Index: 100, Assignments: []state.Assignment{
		assign("migrates", 0, 1, command("/bin/sh", "-c", serve), before, strict),
		assign("unchecked", 0, 2, command("sleep", "1000"), before),
		assign("recovers", 0, 3, command("/bin/sh", "-c", `: >"$STATE_DIR/log"; `+work+serve), strict),
		assign("hangs", 0, 4, command("/bin/sh", "-c", `: >"$STATE_DIR/log"; exec sleep 1000`), strict),
	}})

	// Two rounds of the hung copy take more than twice the deadline.
	r.await(copyOf("hangs", 0), "restarted twice", func(rep CopyReport) bool { return rep.Restarts >= 2 })
	working := []string{"migrates", "unchecked", "recovers"}
	for _, app := range working {
		if rep := r.await(copyOf(app, 0), "running", func(rep CopyReport) bool { return rep.Pid != 0 }); rep.Ready || rep.Failed || !rep.Spared {
			t.Errorf("%s at work: %+v", app, rep)
		}
	}
	if err := os.WriteFile(filepath.Join(gates, "go"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, app := range working {
		if rep := r.await(copyOf(app, 0), "ready", ready); rep.Restarts != 0 {
			t.Errorf("%s: %+v", app, rep)
		}
	}

	r.m.Set(state.HostAssignments{Index: 101})
	waittest.Until(t, "all copies are gone", func() bool { return len(r.m.Reports()) == 0 })
}
