package senses

import (
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/pathtree"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// TestCopyWithoutACgroupIsMeasuredByItsFirstProcess: a copy that shares the test's cgroups is measured by its first
// process.
func TestCopyWithoutACgroupIsMeasuredByItsFirstProcess(t *testing.T) {
	cmd := start(t, "/bin/sh", "-c", "while :; do :; done")
	copies := copiesOf(Copy{ID: "web/1", PID: cmd.Process.Pid, Memory: 1 << 30, CPU: 0.5})
	u := must[*Usage](t)(NewUsage(CopiesConfig{Now: bootNow, Copies: copies, Interval: 100 * time.Millisecond}))
	e := listen(t, u)
	e.waitFor(reflexes.AppMemBytes, "web/1", func(v reflexes.Value) bool { return v.AsInt() > 10<<10 })
	e.waitFor(reflexes.AppMemRatio, "web/1", func(v reflexes.Value) bool { return v.AsFloat() > 0 && v.AsFloat() < 1 })
	e.waitFor(reflexes.AppPids, "web/1", is(reflexes.Int(1)))
	e.waitFor(reflexes.AppCPUCores, "web/1", func(v reflexes.Value) bool { return v.AsFloat() > 0 })
	e.waitFor(reflexes.AppCPURatio, "web/1", func(v reflexes.Value) bool { return v.AsFloat() > 0 })

	// Its process ends, and another one takes its place.
	_ = cmd.Process.Kill()
	e.waitFor(reflexes.AppMemBytes, "web/1", unknown)
	from := e.heard()
	next := start(t, "/bin/sleep", "1000")
	copies.Set([]Copy{{ID: "web/1", PID: next.Process.Pid}})
	e.wait("the next process", from, func(f reflexes.Reading) bool { return f.Var == reflexes.AppMemBytes && f.Value.Known() })

	// The copy leaves this host.
	from = e.heard()
	copies.Set(nil)
	e.wait("its end", from, func(f reflexes.Reading) bool { return f.Var == reflexes.AppPids && !f.Value.Known() })
	if v, ok := last(e.all()[from:], reflexes.AppMemRatio, "web/1"); ok && v.Known() {
		t.Errorf("the next one was given no memory, yet used %v of it", v)
	}
}

// TestUsageOfACopyIncludesItsWholeCgroup: the usage of a copy includes its whole cgroup.
func TestUsageOfACopyIncludesItsWholeCgroup(t *testing.T) {
	want := cgroupDirs{v2: groupV2(t, "memory", "pids")}
	usage := filepath.Join(want.v2, "memory.current")
	if want.v2 == "" {
		want = cgroupDirs{v2: group(t, ""), memory: group(t, "memory"), pids: group(t, "pids")}
		usage = filepath.Join(want.memory, "memory.usage_in_bytes")
	}
	in, out, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer out.Close()
	defer in.Close()
	held := startWith(t, in, "/bin/sh", "-c", "read go; sleep 1000 & sleep 1000 & wait")
	for _, dir := range want.list() {
		if *dir != "" {
			join(t, *dir, held.Process.Pid)
		}
	}
	if _, err := out.WriteString("go\n"); err != nil {
		t.Fatal(err)
	}
	cfg := CopiesConfig{Now: bootNow, Copies: copiesOf(Copy{ID: "web/1", PID: held.Process.Pid, Memory: 1 << 20, CPU: 1}), Interval: 100 * time.Millisecond}
	e := listen(t, must[*Usage](t)(NewUsage(cfg)))
	e.waitFor(reflexes.AppPids, "web/1", is(reflexes.Int(3)))
	f := e.waitFor(reflexes.AppMemBytes, "web/1", func(v reflexes.Value) bool { return v.AsInt() > 0 })
	e.waitFor(reflexes.AppCPUCores, "web/1", known)
	used := readNumberFile(t, usage)
	if f.Value.AsInt() > 2*used+1<<20 {
		t.Errorf("it is told to use %v of %d bytes", f.Value, used)
	}

	p := listen(t, must[*CopyPressure](t)(NewCopyPressure(cfg)))
	if _, err := os.Stat(filepath.Join(want.v2, "cpu.pressure")); err != nil {
		t.Logf("no pressure of groups: %v", err)
		return
	}
	// Pressure is known only after ten seconds, so check only that the cgroup is found.
	d, err := must[*cgroupFinder](t)(newCgroupFinder("/proc")).find(held.Process.Pid)
	if err != nil || d != want {
		t.Errorf("groups %+v, want %+v, %v", d, want, err)
	}
	g, err := (&CopyPressure{cfg: cfg}).open(Copy{ID: "web/1"}, d)
	if err != nil {
		t.Fatal(err)
	}
	defer g.close()
	if _, err := g.readAll(); err != nil || len(g.meters) != 3 {
		t.Errorf("%d files of pressure, %v", len(g.meters), err)
	}
	p.stop()
}

// In a group without the memory controller, the memory of a child counts too.
func TestMemoryIsSummedOverProcessesIfTheCgroupHasNoController(t *testing.T) {
	c, dir := Copy{ID: "web/1", PID: start(t, "/bin/sleep", "1000").Process.Pid}, t.TempDir()
	procs := strconv.Itoa(c.PID) + "\n" + strconv.Itoa(os.Getpid()) + "\n" // the test plays the child
	if err := os.WriteFile(filepath.Join(dir, "cgroup.procs"), []byte(procs), 0o600); err != nil {
		t.Fatal(err)
	}
	memory := func(d cgroupDirs) int64 {
		u := must[*usageFiles](t)(openUsage("/proc", c, d))
		defer u.close()
		v, _ := last(must[[]reflexes.Reading](t)(u.appendUsage(bootNow(), c, nil)), reflexes.AppMemBytes, "web/1")
		return v.AsInt()
	}
	if first, all := memory(cgroupDirs{}), memory(cgroupDirs{v2: dir}); all < first+2<<20 {
		t.Errorf("the group uses %d bytes, and its first process %d", all, first)
	}
}

func readNumberFile(t testing.TB, path string) int64 {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	n, err := strconv.ParseInt(string(b[:len(b)-1]), 10, 64)
	if err != nil {
		t.Fatal(err)
	}
	return n
}

// TestSamplingTheResourceUsageOfACopyAllocatesNothing in the steady state of one copy.
func TestSamplingTheResourceUsageOfACopyAllocatesNothing(t *testing.T) {
	tiertest.Slow(t, "measures memory, which the race detector changes")
	u, err := openUsage("/proc", Copy{ID: "web/1", PID: os.Getpid()}, cgroupDirs{})
	if err != nil {
		t.Fatal(err)
	}
	defer u.close()
	var facts []reflexes.Reading
	look := func() {
		if facts, err = u.appendUsage(bootNow(), Copy{ID: "web/1", Memory: 1, CPU: 1}, facts[:0]); err != nil {
			t.Error(err)
		}
	}
	look()
	if n := testing.AllocsPerRun(100, look); n >= 1 {
		t.Errorf("%v allocations a look", n)
	}
}

func TestSharedCgroupsAreIgnored(t *testing.T) {
	a, b := cgroupDirs{v2: "/v2/session", memory: "/m/a", cpuacct: "/x/a", pids: "/x/a"}, cgroupDirs{v2: "/v2/session", memory: "/m/b"}
	clearSharedCgroups([]*cgroupDirs{&a, &b})
	if (a != cgroupDirs{memory: "/m/a", cpuacct: "/x/a", pids: "/x/a"}) || (b != cgroupDirs{memory: "/m/b"}) {
		t.Errorf("%+v and %+v", a, b)
	}
	for _, c := range []struct {
		group, other string
		want         bool
	}{{"/a/b", "/a", true}, {"/a", "/a", true}, {"/ab", "/a", false}, {"/", "/a", false}, {"/a", "/", true}} {
		if pathtree.Within(c.group, c.other) != c.want {
			t.Errorf("%+v", c)
		}
	}
	self, err := newCgroupFinder("/proc")
	if err != nil {
		t.Fatal(err)
	}
	if d, err := self.find(os.Getpid()); err != nil || d != (cgroupDirs{}) {
		t.Errorf("our own groups are a copy's: %+v, %v", d, err)
	}
}
