package output

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

const patience = 30 * time.Second

// playCollector makes the test binary a collector: collector DIR [MAXBYTES KEEP].
func playCollector(args []string) error {
	if len(args) == 1 {
		return RunCollector(args[0])
	}
	limit, err1 := strconv.ParseInt(args[1], 10, 64)
	keep, err2 := strconv.Atoi(args[2])
	return errors.Join(err1, err2, Collect(context.Background(), Config{Dir: args[0], MaxBytes: limit, Keep: keep}))
}

// piped returns a store whose collector is a process. The collector starts with running.
func piped(t testing.TB, cfg Config) *Store {
	t.Helper()
	if cfg.Dir == "" {
		cfg.Dir = filepath.Join(t.TempDir(), "output")
		t.Cleanup(func() { waittest.RemoveAll(t, cfg.Dir) }) // the collector outlives its store
	}
	argv := []string{"/proc/self/exe", Command, cfg.Dir}
	if cfg.MaxBytes > 0 {
		argv = append(argv, strconv.FormatInt(cfg.MaxBytes, 10), strconv.Itoa(cfg.Keep))
	}
	if cfg.StartCollector == nil {
		cfg.StartCollector = NewCollectorStarter(argv)
	}
	cfg.Interval = 20 * time.Millisecond
	s, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	return s
}

// running runs the store until the test ends or stop is called.
func running(t testing.TB, s *Store) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var run sync.WaitGroup
	run.Go(func() { _ = s.Run(ctx) })
	stop = func() { cancel(); run.Wait() }
	t.Cleanup(stop)
	return stop
}

// collectorOf waits for a collector other than the process not, and returns its id.
func collectorOf(t testing.TB, s *Store, not int) (pid int) {
	t.Helper()
	waittest.Until(t, "a collector runs", func() bool { pid = s.collector.pid(); return pid != 0 && pid != not })
	return pid
}

// filed waits until the live stdout file ends with text.
func filed(t testing.TB, s *Store, text string) {
	t.Helper()
	path, _ := s.Paths(web)
	waittest.Until(t, fmt.Sprintf("%q is in the file", text), func() bool {
		b, _ := os.ReadFile(path)
		return bytes.HasSuffix(b, []byte(text))
	})
}

func shell(out, errs *os.File, script string) *exec.Cmd {
	cmd := exec.Command("/bin/sh", "-c", script)
	cmd.Stdout, cmd.Stderr = out, errs
	return cmd
}

// Output that waits in the pipes counts as written: for readers, for the order of the streams, and
// for the border between two starts.
func TestLogReadersSeeOutputThatIsStillBufferedInPipes(t *testing.T) {
	s := piped(t, Config{})
	out, errs := opened(t, s)
	s.RecordStart(web, 1, "v1")
	fmt.Fprint(out, "one\n")
	fmt.Fprint(errs, "two\n")
	fmt.Fprint(out, "last words\n")
	s.RecordExit(web, "1")
	fmt.Fprint(errs, "again\n")
	s.RecordStart(web, 2, "v2")
	if last, err := s.LastRun(web); err != nil || last != "one\ntwo\nlast words\n" {
		t.Errorf("the run that ended wrote %q: %v", last, err)
	}
	check := func(when string) {
		for version, want := range map[string]string{"": "one\ntwo\nlast words\nagain\n", "v2": "again\n"} {
			if got, _ := merged(t, s, web, ReadOptions{Version: version}); got != want {
				t.Errorf("%s, version %q: read %q", when, version, got)
			}
		}
	}
	check("without a collector")
	out.Close()
	errs.Close()
	s.StopWatchingCopy(web)
	check("after the release")
	running(t, s)
	filed(t, s, "last words\n")
	check("from the files")
}

// A follower reads every byte once while the files rotate and collectors are killed.
func TestKilledCollectorsLoseNothing(t *testing.T) {
	s := piped(t, Config{MaxBytes: 300_000, Keep: 1000})
	running(t, s)
	out, _ := opened(t, s)
	ctx, cancel := context.WithTimeout(t.Context(), 2*patience)
	defer cancel()
	var want, got bytes.Buffer
	var reading sync.WaitGroup
	reading.Go(func() {
		err := s.Read(ctx, web, ReadOptions{Follow: true}, func(c Chunk) error {
			if got.Write(c.Data); bytes.HasSuffix(got.Bytes(), []byte("end\n")) {
				cancel()
			}
			return nil
		})
		if err != nil {
			t.Error(err)
		}
	})
	for round, pid := 0, 0; round < 10; round++ {
		pid = collectorOf(t, s, pid)
		for i := range 20_000 {
			line := fmt.Sprintf("line %d of round %d\n", i, round)
			if i == 15_000 {
				line = strings.Repeat("x", 1<<20) + line
			}
			want.WriteString(line)
			fmt.Fprint(out, line)
			if i == 15_000+round {
				_ = unix.Kill(pid, unix.SIGKILL)
			}
		}
	}
	want.WriteString("end\n")
	fmt.Fprint(out, "end\n")
	reading.Wait()
	if !bytes.Equal(got.Bytes(), want.Bytes()) {
		t.Errorf("the follower read %d bytes; they are not the %d that were written", got.Len(), want.Len())
	}
}

// The collector serves copies while no agent runs, outlasts the signal of a shutdown, and ends
// after the last copy.
func TestCollectorKeepsRunningWithoutAnAgent(t *testing.T) {
	s := piped(t, Config{})
	stop := running(t, s)
	out, errs := opened(t, s)
	pid := collectorOf(t, s, 0)
	stop()
	s.Close()
	_ = unix.Kill(pid, unix.SIGTERM)
	if err := shell(out, errs, "head -c 45000000 /dev/zero; echo end").Run(); err != nil {
		t.Fatal(err)
	}
	out.Close()
	errs.Close()
	var status unix.WaitStatus
	waittest.Until(t, "the collector ends", func() bool {
		ended, _ := unix.Wait4(pid, &status, unix.WNOHANG, nil)
		return ended == pid
	})
	next := piped(t, Config{Dir: s.cfg.Dir})
	kept, _, at := all(t, next, ReadOptions{})
	if status != 0 || at.Stdout != 45_000_004 || !strings.HasSuffix(kept, "end\n") || len(kept) < 20<<20 || len(kept) > 31<<20 {
		t.Errorf("the collector ended with %v, and kept %d of %d bytes", status, len(kept), at.Stdout)
	}
}

func TestStoppedCollectorIsReplaced(t *testing.T) {
	s := piped(t, Config{})
	running(t, s)
	out, errs := opened(t, s)
	_ = unix.Kill(collectorOf(t, s, 0), unix.SIGSTOP)
	if err := shell(out, errs, "head -c 1000000 /dev/zero; echo end").Run(); err != nil {
		t.Fatal(err)
	}
	filed(t, s, "end\n")
}

// After an upgrade the agent replaces the collector of the old binary. It keeps one of its own.
func TestLogCollectorOfTheOldBinaryIsReplacedAfterAnUpgrade(t *testing.T) {
	dir := t.TempDir()
	old, cfg := filepath.Join(dir, "old"), Config{Dir: filepath.Join(dir, "output")}
	if out, err := exec.Command("cp", "/proc/"+strconv.Itoa(os.Getpid())+"/exe", old).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	s := piped(t, Config{Dir: cfg.Dir, StartCollector: NewCollectorStarter([]string{old, Command, cfg.Dir})})
	stop := running(t, s)
	out, _ := opened(t, s)
	pid := collectorOf(t, s, 0)
	stop()
	s.Close()
	s = piped(t, cfg)
	s.WatchAdoptedCopy(web)
	running(t, s)
	collectorOf(t, s, pid)
	fmt.Fprint(out, "upgraded\n")
	filed(t, s, "upgraded\n")
	if s.collector.isOutdated() {
		t.Error("the new collector counts as outdated")
	}
}

func TestOutputIsStillStoredIfTheCollectorProcessCannotStart(t *testing.T) {
	s := piped(t, Config{StartCollector: NewCollectorStarter([]string{"/no/such/program"})})
	running(t, s)
	out, errs := opened(t, s)
	if err := shell(out, errs, "head -c 1000000 /dev/zero; echo end").Run(); err != nil {
		t.Fatal(err)
	}
	filed(t, s, "end\n")
}

// A full disk holds up no copy, and the output says how much is missing.
func TestCollectorOnAFullDisk(t *testing.T) {
	tiertest.Heavy(t, "mounts a file system")
	dir := t.TempDir()
	if err := unix.Mount("tmpfs", dir, "tmpfs", 0, "size=1m"); err != nil {
		t.Skipf("needs the right to mount: %v", err)
	}
	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })
	s := piped(t, Config{Dir: filepath.Join(dir, "output")})
	running(t, s)
	out, errs := opened(t, s)
	fmt.Fprint(errs, "first\n")
	fmt.Fprint(out, "second\n")
	waittest.Until(t, "both lines are in the files", func() bool { return unreadBytes(int(out.Fd()))+unreadBytes(int(errs.Fd())) == 0 })
	merged(t, s, web, ReadOptions{})
	filler := filepath.Join(dir, "filler")
	if err := os.WriteFile(filler, make([]byte, 1<<20), 0o600); !errors.Is(err, unix.ENOSPC) {
		t.Fatal(err)
	}
	if err := shell(out, errs, "head -c 3000000 /dev/zero").Run(); err != nil {
		t.Fatal(err)
	}
	waittest.Until(t, "the pipe is empty", func() bool { return unreadBytes(int(out.Fd())) == 0 })
	if err := os.Remove(filler); err != nil {
		t.Fatal(err)
	}
	fmt.Fprint(out, "after\n")
	filed(t, s, "after\n")
	got, _ := merged(t, s, web, ReadOptions{})
	want := fmt.Sprintf("first\nsecond\n\nganglion: %d bytes of output are lost: no space left on device\nafter\n", 3_000_000-strings.Count(got, "\x00"))
	if got = strings.ReplaceAll(got, "\x00", ""); got != want {
		t.Errorf("read %q, want %q", got, want)
	}
}

// A read ends at the output that was there when it began.
func TestLogReadEndsEvenIfTheCopyKeepsWriting(t *testing.T) {
	s := store(t, 0)
	out, _ := opened(t, s)
	fmt.Fprint(out, "line\n")
	chunks := 0
	err := s.Read(t.Context(), web, ReadOptions{}, func(Chunk) error {
		if chunks++; chunks > 100 {
			return errors.New("the read goes on")
		}
		_, err := out.Write(bytes.Repeat([]byte("more\n"), chunkBytes))
		return err
	})
	if err != nil {
		t.Error(err)
	}
}

// A running copy of an earlier release keeps its files, and they stay bounded. Its next version
// gets pipes, and the output goes on at the same position.
func TestCopyOfAnEarlierReleaseKeepsItsLogFilesUntilItsNextVersion(t *testing.T) {
	old := store(t, 0)
	out, _ := opened(t, old)
	s := piped(t, Config{Dir: old.cfg.Dir, MaxBytes: 100, Keep: 3})
	again, errs, err := s.Reopen(web, Self)
	if err != nil {
		t.Fatal(err)
	}
	defer again.Close()
	defer errs.Close()
	long := strings.Repeat("x", 150) + "\n"
	fmt.Fprint(out, long)
	if err := s.Rotate(); err != nil {
		t.Fatal(err)
	}
	if info, err := again.Stat(); err != nil || !info.Mode().IsRegular() || info.Size() != 0 {
		t.Errorf("the copy's stdout after a rotation: %v, %v", info, err)
	}
	out, _ = opened(t, s)
	running(t, s)
	fmt.Fprint(out, "piped\n")
	filed(t, s, "piped\n")
	if got, _, _ := all(t, s, ReadOptions{}); got != long+"piped\n" {
		t.Errorf("read %q", got)
	}
}

func TestUnwatchingACopyClosesItsOutputPipes(t *testing.T) {
	s := piped(t, Config{})
	running(t, s)
	out, errs := opened(t, s)
	fds := filepath.Join("/proc", strconv.Itoa(collectorOf(t, s, 0)), "fd", "*")
	fmt.Fprint(out, "done\n")
	filed(t, s, "done\n")
	out.Close()
	errs.Close()
	s.StopWatchingCopy(web)
	waittest.Until(t, "no process has the copy's pipes open", func() bool {
		theirs, _ := filepath.Glob(fds)
		ours, _ := filepath.Glob("/proc/self/fd/*")
		for _, fd := range append(theirs, ours...) {
			if link, _ := os.Readlink(fd); strings.HasPrefix(link, s.Dir(web)) {
				return false
			}
		}
		return true
	})
	waittest.Until(t, "the copy is not tracked", func() bool { return s.indexes.get(web) == nil })
	if got, _, _ := all(t, s, ReadOptions{}); got != "done\n" {
		t.Errorf("read %q", got)
	}
}

// Output has the time of its write, also on a file system that keeps no times for pipes.
func TestOutputHasItsWriteTimeEvenIfThePipesMtimeIsStale(t *testing.T) {
	s := piped(t, Config{})
	out, _ := opened(t, s)
	fmt.Fprint(out, "now\n")
	if long := time.Now().Add(-time.Hour); os.Chtimes(out.Name(), long, long) != nil {
		t.Fatal("the pipe's time cannot be set")
	}
	if got, _ := merged(t, s, web, ReadOptions{Since: time.Now().Add(-time.Minute)}); got != "now\n" {
		t.Errorf("the last minute has %q", got)
	}
}

// The collector of a renamed directory serves the copies that the next agent starts there.
func TestLogCollectionWorksAfterTheLogDirectoryIsRenamed(t *testing.T) {
	s := piped(t, Config{})
	stop := running(t, s)
	opened(t, s)
	collectorOf(t, s, 0)
	stop()
	s.Close()
	if err := os.Rename(s.cfg.Dir, s.cfg.Dir+".moved"); err != nil {
		t.Fatal(err)
	}
	s = piped(t, Config{Dir: s.cfg.Dir + ".moved"})
	if err := s.Purge(web); err != nil {
		t.Fatal(err)
	}
	running(t, s)
	out, _ := opened(t, s)
	fmt.Fprint(out, "moved\n")
	filed(t, s, "moved\n")
}

func TestOutputGoesOnAfterItsDirectoryIsRemoved(t *testing.T) {
	s := piped(t, Config{})
	running(t, s)
	out, _ := opened(t, s)
	fmt.Fprint(out, "a long first line\n")
	filed(t, s, "line\n")
	waittest.RemoveAll(t, filepath.Dir(s.Dir(web)))
	fmt.Fprint(out, "next\n")
	filed(t, s, "next\n")
	if got, _ := merged(t, s, web, ReadOptions{}); got != "next\n" {
		t.Errorf("read %q", got)
	}
}

func TestCollectorPingDoesNotModifyThePipesInode(t *testing.T) {
	l := &collectorLink{cfg: Config{Dir: t.TempDir()}}
	path, long := filepath.Join(l.cfg.Dir, controlPipe), time.Unix(1e9, 0)
	if err := errors.Join(l.connect(false), os.Chtimes(path, long, long)); err != nil {
		t.Fatal(err)
	}
	defer l.close()
	reader, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer reader.Close()
	if l.ping(); l.ping() {
		t.Error("an unread ping counts as answered")
	}
	if info, err := reader.Stat(); err != nil || !info.ModTime().Equal(long) {
		t.Errorf("a ping changed the inode of the pipe: %v", err)
	}
}
