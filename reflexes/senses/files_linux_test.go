package senses

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/inotify"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// watcher is a running file sense and the number of changes so far.
type watcher struct {
	*ear
	t testing.TB
	n int64
}

func watch(t testing.TB, sense *Files) *watcher {
	t.Helper()
	w := &watcher{t: t, n: sense.count}
	w.ear = listen(t, sense)
	w.waitFor(reflexes.SenseCount, "x", known)
	return w
}

func newFiles(t testing.TB, paths ...string) *Files {
	t.Helper()
	return must[*Files](t)(NewFiles(FilesConfig{Target: "x", Paths: paths, Now: bootNow, Relook: 100 * time.Millisecond}))
}

// told waits until the sense has emitted one more change of a path.
func (w *watcher) told(what, path string) {
	w.t.Helper()
	w.n++
	_, i := w.wait(what, 0, func(f reflexes.Reading) bool { return f.Var == reflexes.SenseCount && f.Value == reflexes.Int(w.n) })
	if f := w.all()[i-1]; f.Var != reflexes.SenseSubject || f.Value.AsString() != path {
		w.t.Errorf("%s: told of %v, want %s", what, f.Value, path)
	}
}

// count returns the last emitted number of changes.
func (w *watcher) count() int64 {
	v, _ := last(w.all(), reflexes.SenseCount, "x")
	return v.AsInt()
}

func do(t testing.TB, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// TestEachKindOfFileChangeIsSensed changes a file in all usual ways. The size differs each time, because
// two changes within 10 ms may get the same timestamp.
func TestEachKindOfFileChangeIsSensed(t *testing.T) {
	dir := t.TempDir()
	file, tmp := filepath.Join(dir, "app.conf"), filepath.Join(dir, ".app.conf.tmp")
	write := func(path string, size int) error { return os.WriteFile(path, make([]byte, size), 0o644) }
	do(t, write(file, 1))
	sense := newFiles(t, file)
	w := watch(t, sense)
	do(t, write(file, 2))
	w.told("written over", file)
	do(t, write(tmp, 3), os.Rename(tmp, file))
	w.told("replaced", file)
	do(t, os.Chmod(file, 0o600))
	w.told("its mode", file)
	do(t, os.Remove(file))
	w.told("removed", file)
	do(t, write(file, 4))
	w.told("made anew", file)

	// The file is partly written and closed later. An unrelated file changes meanwhile.
	f, err := os.OpenFile(file, os.O_WRONLY|os.O_APPEND, 0)
	do(t, err)
	_, err = f.WriteString("xx")
	do(t, err, write(tmp, 9), f.Close())
	w.told("appended", file)

	// The file changes while the sense is stopped, and the next run detects that.
	w.stop()
	do(t, write(file, 7))
	w = watch(t, sense)
	w.told("changed meanwhile", file)
	for _, f := range w.all() {
		if f.Var == reflexes.SenseSubject && f.Value.AsString() != file {
			t.Errorf("told of %v", f)
		}
	}
}

// TestSwappedSymlinkCountsAsAFileChange: a link in the same directory is exchanged, as Kubernetes
// exchanges what it mounts.
func TestSwappedSymlinkCountsAsAFileChange(t *testing.T) {
	dir := t.TempDir()
	in := func(name string) string { return filepath.Join(dir, name) }
	do(t, os.Mkdir(in("v1"), 0o755), os.Mkdir(in("v2"), 0o755), os.WriteFile(in("v1/a"), []byte("1"), 0o644), os.WriteFile(in("v2/a"), []byte("22"), 0o644),
		os.Symlink("v1", in("now")), os.Symlink("now/a", in("a")))
	w := watch(t, newFiles(t, in("a")))
	do(t, os.Symlink("v2", in("next")), os.Rename(in("next"), in("now")))
	w.told("the link", in("a"))
}

// TestFileChangesWhileIdleAreNotCounted: a change while no rule read the sense is not counted. A change while
// the sense had failed is counted.
func TestFileChangesWhileIdleAreNotCounted(t *testing.T) {
	file := filepath.Join(t.TempDir(), "app.conf")
	sense := newFiles(t, file)
	for i, rests := range []bool{true, false} {
		w := watch(t, sense)
		w.stop()
		if rests {
			sense.reset()
		}
		do(t, os.WriteFile(file, make([]byte, i+1), 0o644))
		before := sense.count
		watch(t, sense).stop()
		if news := sense.count > before; news == rests {
			t.Errorf("it rests: %t; told as news: %t", rests, news)
		}
	}
}

// TestEachChangeInADirectoryIsEmitted: each change in a watched directory is emitted separately.
func TestEachChangeInADirectoryIsEmitted(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "conf.d")
	w := watch(t, newFiles(t, dir))
	do(t, os.Mkdir(dir, 0o755))
	w.told("it is made", dir)
	// The directory is watched from the next poll on at the latest.
	waittest.Until(t, "it is watched", func() bool {
		do(t, os.WriteFile(filepath.Join(dir, "first"), []byte("1"), 0o644))
		return w.count() > 1
	})
	w.stop()

	sense := newFiles(t, dir)
	w = watch(t, sense)
	odd := filepath.Join(dir, "b\xff")
	waittest.Until(t, "it is watched", func() bool {
		do(t, os.WriteFile(odd, []byte("1"), 0o644))
		return w.count() > 0
	})
	for _, f := range w.all() {
		if f.Var == reflexes.SenseSubject && !strings.HasSuffix(f.Value.AsString(), "b�") {
			t.Errorf("told of %v", f)
		}
	}
}

// TestInotifyOverflowCountsAsAChange: an overflow of the kernel's event queue counts as a change of the
// directory.
func TestInotifyOverflowCountsAsAChange(t *testing.T) {
	dir := t.TempDir()
	var facts []reflexes.Reading
	f := newFiles(t, dir)
	ino, err := inotify.New()
	do(t, err)
	defer ino.Close()
	r := &fileWatchState{fileReporter: fileReporter{Files: f, emit: func(more []reflexes.Reading) { facts = append(facts, more...) }}, watches: newDirectoryWatches(&f.cfg, ino)}
	r.watchAndCheckAllPaths()
	r.applyEvents([]inotify.Event{{Watch: -1, Mask: unix.IN_Q_OVERFLOW}})
	if v, _ := last(facts, reflexes.SenseCount, "x"); v != reflexes.Int(1) {
		t.Errorf("%v", facts)
	}
}

func TestNewFilesRefusesInvalidConfig(t *testing.T) {
	for name, cfg := range map[string]FilesConfig{
		"no clock":   {Target: "x", Paths: []string{"/a"}},
		"no name":    {Now: bootNow, Paths: []string{"/a"}},
		"no path":    {Now: bootNow, Target: "x"},
		"relative":   {Now: bootNow, Target: "x", Paths: []string{"a"}},
		"too many":   {Now: bootNow, Target: "x", Paths: make([]string, 65)},
		"too often":  {Now: bootNow, Target: "x", Paths: []string{"/a"}, Relook: 1},
		"a bad name": {Now: bootNow, Target: "a b", Paths: []string{"/a"}},
	} {
		if _, err := NewFiles(cfg); err == nil {
			t.Errorf("%s: accepted", name)
		}
	}
}
