//go:build linux

package process

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

// sleeper is a copy of an app that was placed at a generation.
func sleeper(app string, generation uint64) workload.Spec {
	s := shell(1, "exec sleep 1000")
	s.ID.App, s.Generation = app, generation
	return s
}

func copyTree(t *testing.T, from, to string) {
	t.Helper()
	if out, err := exec.Command("cp", "-a", from, to).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
}

// Data_dir is restored from a backup. Copies started since are adopted with their true
// identity, and all running copies count as displaced.
func TestAdoptionAfterDataDirIsRestored(t *testing.T) {
	d := fresh(t, Config{Dir: filepath.Join(dataDir(t), "data")})
	web, again, later := sleeper("web", 5), sleeper("again", 6), sleeper("later", 9)
	was := start(t, d, web, 1)
	stop(t, start(t, d, again, 1), 0)
	copyTree(t, d.cfg.Dir, d.cfg.Dir+".old")
	again.Generation = 8
	pids := []int{start(t, d, again, 1).inst.Pid, start(t, d, later, 3).inst.Pid, was.inst.Pid}
	d.Close()
	if err := os.Rename(d.cfg.Dir, d.cfg.Dir+".gone"); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(d.cfg.Dir+".old", d.cfg.Dir); err != nil {
		t.Fatal(err)
	}
	d = open(t, d.cfg)
	hs := adopt(t, d)
	if len(hs) != 3 {
		t.Fatalf("%d copies were adopted of 3", len(hs))
	}
	for i, want := range []workload.Instance{{Spec: again, Start: 1}, {Spec: later, Start: 3}, {Spec: web, Start: 1}} {
		in := hs[i].inst
		if in.Pid != pids[i] || in.Start != want.Start || in.Spec.ID != want.Spec.ID || in.Spec.Generation != want.Spec.Generation || in.Spec.Version != "v" {
			t.Errorf("adopted %+v, want %+v with pid %d", in, want, pids[i])
		}
		if why := d.Displaced()[in.Spec.ID]; !strings.Contains(why, ".gone/output/") {
			t.Errorf("%s writes into the directory that was replaced, and is told to stray because %q", in.Spec.ID, why)
		}
	}
	uid, _ := program.Owner(pids[1])
	stop(t, hs[1], 0)
	next := start(t, d, later, 4)
	if now, err := program.Owner(next.inst.Pid); err != nil || now != uid {
		t.Errorf("the app had user %d, and after its record was lost %d, %v", uid, now, err)
	}
	d.Close()
	d = open(t, d.cfg)
	if adopt(t, d); d.Displaced()[later.ID] != "" {
		t.Errorf("a copy that was restarted strays: %s", d.Displaced()[later.ID])
	}
}

// The orphans of a copy are killed once the mesh no longer assigns the copy to this host.
func TestOrphansOfUnassignedCopyAreKilled(t *testing.T) {
	d := fresh(t, Config{NoCgroups: true})
	s := shell(1, twiceForked+"exec sleep 1000")
	h := start(t, d, s, 1)
	waittest.Until(t, "the daemon", func() bool { return len(marks(t, d)) == 3 })
	d.Close()
	if err := syscall.Kill(h.inst.Pid, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	waittest.Until(t, "the end", func() bool { return !alive(h.inst.Pid) })
	d = open(t, d.cfg)
	if hs := adopt(t, d); len(hs) != 0 {
		t.Fatalf("adopted %+v", hs[0].inst)
	}
	for _, kept := range []bool{true, false} {
		if err := d.EndLeftovers(ctxOf(t), func(id workload.CopyID) bool { return kept && id == s.ID }); err != nil {
			t.Fatal(err)
		}
		if left := len(marks(t, d)); kept != (left == 2) || !kept && left != 0 {
			t.Errorf("%d processes are left of two, of a copy that is kept: %v", left, kept)
		}
	}
}

// After data_dir is moved, copies are adopted and count as displaced. If it was copied and
// the original agent still runs, they are left alone.
func TestCopiesAreAdoptedAfterTheDataDirMoves(t *testing.T) {
	d := fresh(t, Config{Dir: filepath.Join(dataDir(t), "data")})
	s := sleeper("web", 5)
	h := start(t, d, s, 1)
	d.Close()
	moved := Config{Dir: filepath.Join(dataDir(t), "bigger"), InUse: func(dir string) bool { return dir == d.cfg.Dir }}
	copyTree(t, d.cfg.Dir, moved.Dir)
	twin := open(t, moved)
	if hs := adopt(t, twin); len(hs) != 0 {
		t.Errorf("adopted a copy of an agent that runs: %+v", hs[0].inst)
	}
	if _, err := twin.Start(ctxOf(t), s, 2); err == nil {
		t.Error("a copy was started beside that of an agent that runs")
	}
	twin.Close()
	waittest.RemoveAll(t, d.cfg.Dir)
	moved.InUse = nil
	d = fresh(t, moved)
	hs := adopt(t, d)
	if len(hs) != 1 || hs[0].inst.Pid != h.inst.Pid {
		t.Fatalf("adopted %+v, want process %d", hs, h.inst.Pid)
	}
	if why := d.Displaced()[s.ID]; !strings.Contains(why, "STATE_DIR") {
		t.Errorf("the copy strays because %q", why)
	}
	stop(t, hs[0], 0)
	next := start(t, d, s, 2)
	if why := d.expectedPaths(s.ID).DescribePathMismatch(next.inst.Pid); why != "" {
		t.Errorf("a restarted copy strays: %s", why)
	}
}

// A check is never adopted as a copy, even if the records are lost.
func TestHealthCheckProcessIsNeverAdoptedAsTheAppsProcess(t *testing.T) {
	d := fresh(t, Config{NoCgroups: true})
	s := sleeper("web", 5)
	p, err := d.prepare(t.Context(), s, d.out.Open)
	if err != nil {
		t.Fatal(err)
	}
	attr := p.procAttr(d.null, 1, d.newProcessNonce(checkNonceSuffix))
	p.close()
	check := exec.Command("sleep", "1000")
	check.Env, check.SysProcAttr = attr.Env, attr.Sys
	if err := check.Start(); err != nil {
		t.Fatal(err)
	}
	defer check.Wait()
	defer check.Process.Kill()
	waittest.Until(t, "the check", func() bool { return len(marks(t, d)) == 1 })
	d.Close()
	if err := os.RemoveAll(d.dirs.recordDir(s.ID)); err != nil {
		t.Fatal(err)
	}
	if hs := adopt(t, open(t, d.cfg)); len(hs) != 0 {
		t.Errorf("adopted a check: %+v", hs[0].inst)
	}
}

// User ids are found again in the directories of copies when their file is lost or damaged,
// and are as before when an older release has written it in between.
func TestUserIDsAreRecoveredFromDirectoriesIfTheirFileIsDamaged(t *testing.T) {
	needRoot(t)
	d := fresh(t, Config{})
	for _, app := range []string{"0a", "web"} {
		s := sleeper(app, 5)
		stop(t, start(t, d, s, 1), 0)
	}
	want := d.users.byApp
	d.Close()
	path := d.users.path
	var whole map[string]uint32
	if err := durable.Read(path, uidsFormat, &whole); err != nil || len(whole) != 2 {
		t.Fatalf("%v, %v", whole, err)
	}
	for _, text := range []string{"", `{"web": 0}`, `{"we`, `{"_format/1": 77, "web": ` + "0}"} {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		d := open(t, d.cfg)
		if got := d.users.byApp; len(got) != 2 || got["web"] != want["web"] || got["0a"] != want["0a"] {
			t.Errorf("after %q the ids are %v, want %v", text, got, want)
		}
		d.Close()
	}
}

func TestDefaultUIDRangeDependsOnTheUserNamespaceMap(t *testing.T) {
	for uidMap, want := range map[string]UIDRange{
		"": privateUIDs, "         0          0 4294967295\n": privateUIDs,
		"0 100000 65536\n": firstPrivateUIDs, "0 1000000 1000000000\n": firstPrivateUIDs,
	} {
		if got := defaultUIDs(uidMap); got != want {
			t.Errorf("with the map %q: %v, want %v", uidMap, got, want)
		}
	}
	if !slices.IsSorted([]uint32{600_100_000, 2_000_200_000, privateUIDs.First, privateUIDs.Last, 2_147_352_575}) {
		t.Error("the range overlaps with ids that others hand out")
	}
}

// Of two starts in one clock tick, the later generation is the newer one.
func TestProcessesStartedInOneClockTickAreOrderedByGeneration(t *testing.T) {
	d := fresh(t, Config{})
	s := sleeper("web", 5)
	start(t, d, s, 1)
	d.Close() // completes the record
	d = open(t, d.cfg)
	adopt(t, d)
	r, err := readRunRecord(d.dirs.recordDir(s.ID))
	if err != nil {
		t.Fatal(err)
	}
	for generation, want := range map[string]bool{"4": false, "5": false, "6": true} {
		if got := d.isNewerThanRecord(s.ID, d.newProcessNonce(generation), r.StartTime); got != want {
			t.Errorf("generation %s is newer than 5: %t", generation, got)
		}
	}
}
