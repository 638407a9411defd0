package senses

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/procfs"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// hog starts a program in a cgroup that allocates without limit once eat is called. If
// deep is set, a child allocates, and the program survives the child's kill.
func hog(t testing.TB, deep bool, dirs ...string) (cmd *exec.Cmd, eat func()) {
	t.Helper()
	in, out, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { in.Close(); out.Close() })
	script := "read go; exec tail /dev/zero"
	if deep {
		script = "while read go; do tail /dev/zero; done; exec sleep 1000"
	}
	cmd = startWith(t, in, "/bin/sh", "-c", script)
	for _, dir := range dirs {
		join(t, dir, cmd.Process.Pid)
	}
	return cmd, func() {
		if _, err := out.WriteString("go\n"); err != nil {
			t.Fatal(err)
		}
	}
}

// memoryGroup makes a group with little memory, of whichever version has the
// memory controller, and returns where its kills are counted.
func memoryGroup(t testing.TB) (dir, counter string) {
	t.Helper()
	if dir = groupV2(t, "memory"); dir != "" {
		put(t, dir, "memory.max", "8388608")
		_ = os.WriteFile(filepath.Join(dir, "memory.swap.max"), []byte("0"), 0) // where there is swap
		return dir, filepath.Join(dir, "memory.events")
	}
	dir = group(t, "memory")
	put(t, dir, "memory.limit_in_bytes", "8388608")
	put(t, dir, "memory.swappiness", "0")
	return dir, filepath.Join(dir, "memory.oom_control")
}

func newOOM(t testing.TB, copies *MonitoredCopies) *OOM {
	t.Helper()
	return must[*OOM](t)(NewOOM(OOMConfig{CopiesConfig: CopiesConfig{Now: bootNow, Copies: copies}}))
}

// TestOOMKillInACopysOwnCgroupIsSensed has the kernel kill processes of a copy that has a memory
// group of its own.
func TestOOMKillInACopysOwnCgroupIsSensed(t *testing.T) {
	dir, counter := memoryGroup(t)
	cmd, eat := hog(t, true, dir)
	copies := copiesOf(Copy{ID: "web/1", PID: cmd.Process.Pid})
	sense := newOOM(t, copies)
	e := listen(t, sense)
	e.waitFor(reflexes.OOMCount, "web/1", is(reflexes.Int(0)))
	e.waitFor(reflexes.HostOOMCount, "", known)
	for n := range 3 {
		eat()
		f := e.waitFor(reflexes.OOMCount, "web/1", is(reflexes.Int(int64(n+1))))
		if at, ok := copies.LastOOMKill("web/1"); !ok || at < f.At {
			t.Errorf("killed at %s, %t; told of %s", at, ok, f.At)
		}
	}
	if n := readField(t, counter, "oom_kill"); n != 3 {
		t.Errorf("the kernel counted %d", n)
	}
	e.waitFor(reflexes.HostOOMCount, "", func(v reflexes.Value) bool { return v.AsInt() >= 3 })

	// The sense fails and is run again; meanwhile the kernel kills once more.
	e.stop()
	eat()
	kills := func() uint64 { return readField(t, counter, "oom_kill") }
	waittest.Until(t, "a fourth kill", func() bool { return kills() == 4 })
	e = listen(t, sense)
	e.waitFor(reflexes.OOMCount, "web/1", is(reflexes.Int(4)))

	// The copy is started again, in the same group: nothing is forgotten.
	next, eat := hog(t, false, dir)
	copies.Set([]Copy{{ID: "web/1", PID: next.Process.Pid}})
	eat()
	e.waitFor(reflexes.OOMCount, "web/1", is(reflexes.Int(5)))
	from := e.heard()
	copies.Set(nil)
	e.wait("its end", from, func(f reflexes.Reading) bool { return f.Var == reflexes.OOMCount && !f.Value.Known() })
	if at, ok := copies.LastOOMKill("web/1"); ok {
		t.Errorf("a copy that is gone was killed at %s", at)
	}
}

// TestOOMKillInASharedCgroupIsAttributedByTheKernelLog has the kernel kill a copy that shares its group with another.
func TestOOMKillInASharedCgroupIsAttributedByTheKernelLog(t *testing.T) {
	dir, _ := memoryGroup(t)
	if f, err := os.OpenFile("/dev/kmsg", os.O_RDONLY|unix.O_NONBLOCK, 0); err != nil {
		skip(t, "to read the kernel's log: "+err.Error())
	} else {
		f.Close()
	}
	victim, eat := hog(t, false, dir)
	other := start(t, "/bin/sleep", "1000")
	join(t, dir, other.Process.Pid)
	e := listen(t, newOOM(t, copiesOf(Copy{ID: "web/1", PID: victim.Process.Pid}, Copy{ID: "web/2", PID: other.Process.Pid})))
	e.waitFor(reflexes.OOMCount, "web/1", is(reflexes.Int(0)))
	e.waitFor(reflexes.OOMCount, "web/2", is(reflexes.Int(0)))
	eat()
	e.waitFor(reflexes.OOMCount, "web/1", is(reflexes.Int(1)))
	if v, _ := last(e.all(), reflexes.OOMCount, "web/2"); v != reflexes.Int(0) {
		t.Errorf("its neighbour was killed %v times", v)
	}
}

// writeEvents stands in for the kernel: on hybrid hosts memory.events does not exist.
func writeEvents(t *testing.T, dir string, atLimit, lacked, kills int) {
	t.Helper()
	text := fmt.Sprintf("low 0\nhigh 0\nmax %d\noom %d\noom_kill %d\noom_group_kill 0\n", atLimit, lacked, kills)
	if err := os.WriteFile(filepath.Join(dir, "memory.events"), []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
}

func TestOOMKillsAreReadFromCgroupV2Events(t *testing.T) {
	dir := t.TempDir()
	write := func(kills int) { writeEvents(t, dir, 9, 1, kills) }
	write(0)
	news := newOOMQueue()
	w, err := newOOMWatch(news, loggerOrDiscard(nil))
	if err != nil {
		t.Fatal(err)
	}
	defer w.close()
	c, err := w.open(Copy{}, cgroupDirs{v2: dir, memory: "/nowhere"})
	if err != nil {
		t.Fatal(err)
	}
	defer c.close()
	write(2)
	for told := false; !told; {
		select {
		case <-news.wake:
		case <-time.After(patience):
			t.Fatal("never told")
		}
		batch, err := news.take()
		if err != nil {
			t.Fatal(err)
		}
		told = batch.watches[c.watch]
	}
	if n, err := c.readKillCount(bootNow()); err != nil || n != 2 {
		t.Errorf("%d, %v", n, err)
	}
}

// TestOOMSenseAtTheMemoryLimit: a version 2 cgroup at its limit notifies constantly. The sense waits for
// a kill only when the cgroup is out of memory.
func TestOOMSenseAtTheMemoryLimit(t *testing.T) {
	dir := t.TempDir()
	writeEvents(t, dir, 9, 1, 0)
	w := must[*oomWatch](t)(newOOMWatch(newOOMQueue(), loggerOrDiscard(nil)))
	defer w.close()
	now := time.Hour
	sense := must[*OOM](t)(NewOOM(OOMConfig{CopiesConfig: CopiesConfig{Now: func() reflexes.Uptime { return now }, Copies: copiesOf(Copy{ID: "web/1"})}}))
	c := must[*oomCounter](t)(w.open(Copy{}, cgroupDirs{v2: dir}))
	defer c.close()
	r := &oomMonitorState{
		sense: sense, reported: map[string]bool{}, tracker: &copyTracker[*oomCounter]{
			copies: map[string]*trackedCopy[*oomCounter]{"web/1": {copy: Copy{ID: "web/1"}, files: c}},
		},
	}
	if _, err := c.readKillCount(now); err != nil { // the initial reading
		t.Fatal(err)
	}
	for _, s := range []struct{ atLimit, lacked, kills, told, waits int }{
		{10, 1, 0, 0, 0},
		{11, 2, 0, 0, 1},
		{11, 2, 1, 1, 0},
		{12, 2, 1, 1, 0},
	} {
		now += time.Second
		writeEvents(t, dir, s.atLimit, s.lacked, s.kills)
		soon := r.readCounters(false, oomBatch{watches: map[int32]bool{c.watch: true}})
		if (soon > 0) != (s.waits > 0) || len(r.tracker.readings) != s.told {
			t.Errorf("%+v: looked at again in %s; told %v", s, soon, r.tracker.readings)
		}
	}
}

func TestOOMKillCountOfACopyAccumulatesAcrossItsCgroups(t *testing.T) {
	var k copyOOMKillCount
	for _, c := range []struct {
		group uint64
		n     int64
		want  int64
	}{
		{7, 5, 0},  // kills before the first reading do not count
		{7, 6, 1},  //
		{7, 6, 1},  //
		{9, 0, 1},  // another group
		{9, 2, 3},  //
		{12, 4, 7}, // a third, with kills before its first reading
		{0, 0, 7},  // no rule reads the sense for a while
		{12, 9, 7}, // a rule reads it again
		{12, 10, 8},
	} {
		if c.group == 0 {
			(&OOM{copies: map[string]*copyOOMKillCount{"web/1": &k}}).reset()
			continue
		}
		if k.applyReading(c.group, c.n); k.kills != c.want {
			t.Errorf("%+v: %d", c, k.kills)
		}
	}
}

func TestOOMVictimsAreFoundInTheKernelLog(t *testing.T) {
	news := newOOMQueue()
	news.cgroupOf = func(pid int) string { return map[int]string{50: "/v2/web1"}[pid] }
	r := &oomMonitorState{
		sense:   &OOM{cfg: OOMConfig{CopiesConfig: CopiesConfig{Now: bootNow, Copies: NewMonitoredCopies()}}, copies: map[string]*copyOOMKillCount{}},
		victims: map[int]string{}, reported: map[string]bool{},
	}
	counter := &oomCounter{signalledAt: -killPollTime}
	r.tracker = &copyTracker[*oomCounter]{copies: map[string]*trackedCopy[*oomCounter]{
		"web/1": {copy: Copy{ID: "web/1", PID: 40}, dirs: cgroupDirs{v2: "/v2/web1"}},
		"web/2": {copy: Copy{ID: "web/2", PID: 41}},
		"db/1":  {copy: Copy{ID: "db/1", PID: 42}, files: counter}, // counted otherwise
	}}
	for _, line := range []string{
		"oom-kill:constraint=CONSTRAINT_NONE,task_memcg=/,task=x,pid=50,uid=0", // a child of web/1, found by its group
		"Out of memory: Killed process 50 (x) total-vm:1kB",
		"Out of memory: Killed process 41 (y) total-vm:1kB", // an old kernel logs only one line
		"Out of memory: Killed process 42 (z) total-vm:1kB",
		"Out of memory: Killed process 77 (z) total-vm:1kB", // belongs to no copy
		"tail invoked oom-killer: gfp_mask=0x140dca",
	} {
		news.handleLogMessage([]byte(line))
	}
	batch, err := news.take()
	if err != nil {
		t.Fatal(err)
	}
	for _, v := range batch.victims {
		r.applyVictimMessage(v)
	}
	if r.sense.copies["web/1"].kills != 1 || r.sense.copies["web/2"].kills != 1 || r.sense.copies["db/1"] != nil {
		t.Errorf("%v", r.tracker.readings)
	}
	if counter.logged != 1 || counter.signalledAt < 0 {
		t.Errorf("a kill of which the log told before the counter does not have it read: %+v", counter)
	}
	if db := r.tracker.copies["db/1"]; !r.addKillsSeenOnlyInLog(db) || r.sense.copies["db/1"].kills != 1 {
		t.Error("a group that went away before its counter was read has its kill forgotten")
	}
	counter.counted = 1
	if r.addKillsSeenOnlyInLog(r.tracker.copies["db/1"]) {
		t.Error("a kill that was read is counted twice")
	}
	for range 2 * maxVictims {
		news.handleLogMessage([]byte("Out of memory: Killed process 1 (z)"))
	}
	if batch, _ = news.take(); len(batch.victims) != maxVictims || !batch.missed {
		t.Errorf("%d wait, missed %t", len(batch.victims), batch.missed)
	}
}

// TestKernelLogIsReadFromTheStartAndResumedAfterReopening reads the log of this kernel from its beginning, ends in the
// middle of it, and goes on from there.
func TestKernelLogIsReadFromTheStartAndResumedAfterReopening(t *testing.T) {
	needRoot(t)
	log, err := openKmsg("/dev/kmsg", 1)
	if err != nil {
		skip(t, "to read the kernel's log: "+err.Error())
	}
	first := make(chan struct{})
	tell := sync.OnceFunc(func() { close(first) })
	ended := make(chan error)
	go func() { ended <- log.follow(t.Context(), func([]byte) { tell() }, func() {}) }()
	select {
	case <-first:
	case <-time.After(patience):
		t.Error("the kernel has never said anything")
	}
	log.close()
	if err := <-ended; err != nil {
		t.Error(err)
	}
	if log.nextSeq < 2 {
		t.Errorf("next is %d", log.nextSeq)
	}
	again, err := openKmsg("/dev/kmsg", log.nextSeq)
	if err != nil {
		t.Fatal(err)
	}
	defer again.close()
	again.handleRecord([]byte("6,0,0,-;old"), func([]byte) { t.Error("an old message is told again") })
}

func TestKernelLogRecordsAreRead(t *testing.T) {
	var told []string
	k := &kmsgReader{nextSeq: 10}
	tell := func(text []byte) { told = append(told, string(text)) }
	for _, m := range []string{
		"6,9,1,-;old", "6,10,1,-;new\n K=V", "14,11,1,-;by a program",
		"garbage", "", "6,12,1,-;newer", strings.Repeat("6", procfs.MaxRecord+1),
	} {
		k.handleRecord([]byte(m), tell)
	}
	if strings.Join(told, "|") != "new|newer" || k.nextSeq != 13 {
		t.Errorf("%q, next %d", told, k.nextSeq)
	}
}
