//go:build linux

package copies

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/lib/durable/durabletest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// TestAgentRecoversFromDamagedProcessRecords damages each of the agent's files about real processes, in each
// way, while no agent runs. Running copies are adopted, and a finished job does not run again.
func TestAgentRecoversFromDamagedProcessRecords(t *testing.T) {
	tiertest.Slow(t, "runs real processes")
	r, open := realRig(t)
	d := open()
	r.boot()
	web, task := copyOf("web", 0), copyOf("task", 0)
	var slice state.HostAssignments
	var pid int
	// An agent repairs a file when it takes the order. It reports Done before that.
	done := func(rep CopyReport) bool { return rep.Done == slice.Index && rep.Generation == slice.Index }
	deploy := func(generation uint64) {
		slice = state.HostAssignments{Index: generation, Assignments: []state.Assignment{
			assign("web", 0, generation, command("/bin/sh", "-c", "echo up; exec sleep 1000")),
			assign("task", 0, generation, command("/bin/sh", "-c", `echo run; echo run >>"$STATE_DIR/runs"`), once),
		}}
		r.m.Set(slice)
		pid = r.await(web, "ready", func(rep CopyReport) bool { return ready(rep) && rep.Pid != pid }).Pid
		r.await(task, "done", done)
	}
	deploy(1)
	defer func() { syscall.Kill(pid, syscall.SIGKILL) }()
	end := func() {
		t.Helper()
		r.kill()
		if err := d.Close(); err != nil {
			t.Fatal(err)
		}
	}
	end()
	lastWeek := filesOf(t, r.cfg.Dir)
	d = open()
	r.boot()
	deploy(2)
	end()
	now := filesOf(t, r.cfg.Dir)
	for _, kind := range slices.Sorted(maps.Keys(now)) {
		for _, how := range durabletest.Damages() {
			if strings.HasPrefix(kind, "apps/") { // the users' files
				continue
			}
			f, ok := filesOf(t, r.cfg.Dir)[kind]
			if !ok {
				f = now[kind]
				if err := os.WriteFile(f.Path, f.Content, 0o600); err != nil {
					t.Fatal(err)
				}
			}
			old := lastWeek[kind]
			if old.Path != f.Path { // a file that is named by its hash never had other content
				old.Content = nil
			}
			if damaged, err := how.To(f, old.Content); err != nil || !damaged {
				if err != nil {
					t.Fatal(err)
				}
				continue
			}
			d = open()
			r.boot()
			r.m.Set(slice)
			// A copy that writes to a deleted file is restarted, so that its output is seen again.
			restarts := how.Name == "missing" && strings.HasPrefix(kind, "output/web/") && strings.HasSuffix(kind, ".log")
			rep := r.await(web, "ready with "+kind+" "+how.Name, func(rep CopyReport) bool { return ready(rep) && (!restarts || rep.Pid != pid) })
			if restarts {
				if cmdline, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid)); len(cmdline) > 0 {
					t.Errorf("%s, %s: pid %d runs beside its successor", kind, how.Name, pid)
				}
				if _, err := os.Stat(f.Path); err != nil {
					t.Error(err)
				}
			} else if rep.Pid != pid {
				t.Errorf("%s, %s: pid %d ran before, %d after", kind, how.Name, pid, rep.Pid)
			}
			pid = rep.Pid
			r.await(task, "done", done)
			end()
		}
	}
	if runs, err := os.ReadFile(filepath.Join(r.cfg.Dir, "apps/task/0/state/runs")); string(runs) != "run\nrun\n" {
		t.Errorf("a job that was to run once in each of two generations ran as %q, %v", runs, err)
	}
}

func filesOf(t *testing.T, dir string) map[string]durabletest.File {
	t.Helper()
	files, err := durabletest.Files(dir)
	if err != nil {
		t.Fatal(err)
	}
	return files
}
