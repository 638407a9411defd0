//go:build linux

package systemd

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/removed"
)

// adoptOne adopts the only copy that runs.
func adoptOne(t *testing.T, d *Driver) workload.Handle {
	t.Helper()
	hs, err := d.Adopt(ctxFor(t))
	if err != nil || len(hs) != 1 {
		t.Fatalf("adopted %v, %v; want one", hs, err)
	}
	return hs[0]
}

// Data_dir is moved. A running copy is adopted, is not started twice, and counts as
// displaced. It keeps its data when it restarts in the new place. An agent on a duplicate
// of data_dir leaves the running agent's copies alone.
func TestCopiesAreAdoptedAfterTheDataDirMoves(t *testing.T) {
	needSystemd(t)
	dir, elsewhere := dataDir(t), filepath.Join(t.TempDir(), "data")
	d := fresh(t, dir)
	s := specOf("web", 1, sh(`echo row >>$STATE_DIR/rows; wc -l <$STATE_DIR/rows; exec sleep 1000`))
	s.SelfHeal = true
	pid := start(t, d, s, 1).Instance().Pid
	stdout(t, d, s.ID, 1) // the first row is written
	if err := d.Close(); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command("cp", "-a", dir, elsewhere).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	twin, err := New(Config{Dir: elsewhere, Host: "h1", InUse: func(used string) bool { return used == dir }})
	if err != nil {
		t.Fatal(err)
	}
	if hs, err := twin.Adopt(ctxFor(t)); err != nil || len(hs) != 0 {
		t.Errorf("adopted %v of an agent that runs, %v", hs, err)
	}
	if _, err := twin.Start(ctxFor(t), s, 1); err == nil {
		t.Error("a copy was started beside that of an agent that runs")
	}
	if err := twin.Close(); err != nil {
		t.Fatal(err)
	}
	waittest.RemoveAll(t, dir)
	d = fresh(t, elsewhere)
	h := adoptOne(t, d)
	if h.Instance().Pid != pid || d.Displaced()[s.ID] == "" {
		t.Errorf("adopted %+v, which strays because %q; want process %d", h.Instance(), d.Displaced()[s.ID], pid)
	}
	if err := h.Stop(ctxFor(t), 0, 0); err != nil {
		t.Fatal(err)
	}
	next := start(t, d, s, 2)
	out, _ := d.out.Paths(s.ID)
	waittest.Until(t, "the rows of both starts", func() bool {
		b, _ := os.ReadFile(out)
		return strings.HasSuffix(string(b), "2\n")
	})
	if why := d.expectedPaths(s.ID).DescribePathMismatch(next.Instance().Pid); why != "" {
		t.Errorf("a restarted copy strays: %s", why)
	}
	if err := next.Stop(ctxFor(t), 0, 0); err != nil {
		t.Fatal(err)
	}
	if err := d.Purge(ctxFor(t), s.ID); err != nil {
		t.Fatal(err)
	}
	if left, _ := filepath.Glob(filepath.Join(varLib, "private", "*", "apps", "web", "1")); len(left) > 0 {
		t.Errorf("%v are left", left)
	}
}

// All records are lost. A copy still has its environment when PID 1 restarts it, and the
// keeper of a singleton is recognized.
func TestUnitsAreAdoptedAfterAllDriverRecordsAreCorrupted(t *testing.T) {
	needSystemd(t)
	dir := dataDir(t)
	d := fresh(t, dir)
	s := specOf("web", 1, sh(`echo $GREETING; exec sleep 1000`))
	s.Env, s.SelfHeal, s.Generation = map[string]string{"GREETING": "hello"}, true, 9
	web := start(t, d, s, 1).Instance()
	stdout(t, d, s.ID, 1)
	db := start(t, d, leasedSpec([]string{"sleep", "1000"}, time.Minute), 1).Instance()
	if err := d.Close(); err != nil {
		t.Fatal(err)
	}
	records, _ := filepath.Glob(filepath.Join(d.dirs.units, "*.json"))
	for _, r := range records {
		if err := os.WriteFile(r, []byte(`{"spec":`), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	d = open(t, dir)
	hs, err := d.Adopt(ctxFor(t))
	if err != nil || len(hs) != 2 {
		t.Fatalf("adopted %v, %v; want two", hs, err)
	}
	if leased, ok := hs[0].(workload.Leased); !ok || hs[0].Instance().Pid != db.Pid || leased.Lease().Token != 7 {
		t.Errorf("adopted %+v, want the singleton with its lease", hs[0].Instance())
	}
	if in := hs[1].Instance(); in.Pid != web.Pid || in.Spec.Generation != 9 || in.Spec.Env["GREETING"] != "hello" || !in.Spec.SelfHeal {
		t.Errorf("adopted %+v", in)
	}
	if err := hs[1].Signal(9); err != nil {
		t.Fatal(err)
	}
	if e, ok := nextExit(t, hs[1]); !ok || e.Successor == nil {
		t.Errorf("exit %+v: want a restart by PID 1", e)
	}
	if got := stdout(t, d, s.ID, 2); got != "hello\nhello\n" {
		t.Errorf("output %q", got)
	}
}

// A directory below the agent's working directory, such as /proc/1, belongs to no copy.
func TestRemovingACopyDirectoryIgnoresTheWorkingDirectory(t *testing.T) {
	tiertest.Heavy(t, "reads the directories of systemd")
	t.Chdir("/")
	d := dirs{apps: "ganglion-test-none/apps", removed: removed.Open(t.TempDir())}
	if err := d.removeCopyDir(workload.CopyID{App: "proc", N: 1}); err != nil {
		t.Error(err)
	}
}
