package senses

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/inotify"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// newTree returns a sense of the tree /app below root.
func newTree(t *testing.T, root string, relook time.Duration) *Files {
	t.Helper()
	return must[*Files](t)(NewFiles(FilesConfig{Target: "x", Paths: []string{"/app"}, Tree: true, Root: root, Now: bootNow, Relook: relook}))
}

// TestChangesInADirectoryTreeAreSensedWithoutPolling never polls, so inotify must report each change.
func TestChangesInADirectoryTreeAreSensedWithoutPolling(t *testing.T) {
	root := t.TempDir()
	write := func(path string) error { return os.WriteFile(root+path, []byte("x"), 0o644) }
	do(t, os.MkdirAll(root+"/app/a/b", 0o755), os.MkdirAll(root+"/other/deep", 0o755))
	w := watch(t, newTree(t, root, time.Hour))

	do(t, write("/app/a/b/file"))
	w.told("a deep file", "/app/a/b/file")
	do(t, os.Mkdir(root+"/app/new", 0o755))
	w.told("a new directory", "/app/new")
	do(t, write("/app/new/file"))
	w.told("a file in the new directory", "/app/new/file")

	do(t, os.Rename(root+"/other", root+"/app/moved"))
	w.told("a tree that moves in", "/app/moved")
	do(t, write("/app/moved/deep/file"))
	w.told("a file in that tree", "/app/moved/deep/file")

	do(t, os.Rename(root+"/app/a", root+"/gone"))
	w.told("a tree that moves out", "/app/a")
	do(t, write("/gone/b/file"), write("/app/last"))
	w.told("only the file that is still in the tree", "/app/last")
}

func TestTreeWithTooManyDirectories(t *testing.T) {
	root := t.TempDir()
	for i := range maxDirectories { // one too many, with /app
		do(t, os.MkdirAll(root+"/app/"+strconv.Itoa(i), 0o755))
	}
	sense := newTree(t, root, 100*time.Millisecond)
	w := watch(t, sense)
	w.waitFor(reflexes.SenseError, "x", func(v reflexes.Value) bool { return strings.HasPrefix(v.AsString(), "more than 4096 directories") })
	if age := sense.measureAge(time.Now()); age.Known() {
		t.Errorf("a part of the tree gives the age %v", age)
	}

	do(t, os.Remove(root+"/app/0"))
	w.waitFor(reflexes.SenseError, "x", is(reflexes.Text("")))
	if !sense.measureAge(time.Now()).Known() {
		t.Error("a tree at the limit has no age")
	}
}

func TestAppendToAnOpenFileIsSensedAsAChange(t *testing.T) {
	for _, watched := range []string{"log", "."} {
		dir := t.TempDir()
		log := must[*os.File](t)(os.Create(filepath.Join(dir, "log")))
		defer log.Close()
		w := watch(t, newFiles(t, filepath.Join(dir, watched)))
		for range 2 {
			_, err := log.WriteString("line\n")
			do(t, err)
			w.told("an append below "+watched, log.Name())
		}
	}
}

// A busy log causes one event between two polls, and a closed file is not counted again at the poll.
func TestWritesToAnOpenFileCauseOneEventBetweenPolls(t *testing.T) {
	dir := t.TempDir()
	log := must[*os.File](t)(os.Create(filepath.Join(dir, "log")))
	ino := must[*inotify.Watcher](t)(inotify.New())
	defer ino.Close()
	f := newFiles(t, dir)
	s := &fileWatchState{fileReporter: fileReporter{Files: f, emit: func([]reflexes.Reading) {}}, watches: newDirectoryWatches(&f.cfg, ino)}
	s.watchAndCheckAllPaths()

	for _, want := range []int{1, 0, 0} {
		_, err := log.WriteString("line\n")
		do(t, err)
		events := must[[]inotify.Event](t)(ino.ReadQueued())
		if s.applyEvents(events); len(events) != want {
			t.Errorf("a write causes %d events, want %d", len(events), want)
		}
	}
	do(t, log.Close())
	s.applyEvents(must[[]inotify.Event](t)(ino.ReadQueued()))
	if open := s.watches.takeOpenWrites(0); f.count != 1 || len(open) > 0 {
		t.Errorf("after the close: %d changes, and the open writes %v", f.count, open)
	}
}

func TestFileAgeIsThatOfTheMostRecentlyModifiedFile(t *testing.T) {
	root, now := t.TempDir(), time.Now().Truncate(time.Second)
	do(t, os.MkdirAll(root+"/app/sub", 0o755))
	ages := map[string]time.Duration{"/app/old": 300 * time.Second, "/app/log": 200 * time.Second, "/app/sub/new": 100 * time.Second, "/app/future": -time.Hour}
	for path := range ages {
		do(t, os.WriteFile(root+path, nil, 0o644))
	}
	ages["/app"], ages["/app/sub"] = time.Hour, time.Hour
	for path, age := range ages {
		do(t, os.Chtimes(root+path, time.Time{}, now.Add(-age)))
	}

	for _, tt := range []struct {
		paths string
		tree  bool
		want  reflexes.Value
	}{
		{"/app/old", false, reflexes.Float(300)},
		{"/app/old /missing /app/old/below", false, reflexes.Float(300)},
		{"/app", false, reflexes.Float(200)},
		{"/app", true, reflexes.Float(100)},
		{"/missing", true, reflexes.Value{}},
	} {
		f := must[*Files](t)(NewFiles(FilesConfig{Target: "x", Paths: strings.Fields(tt.paths), Tree: tt.tree, Root: root, Now: bootNow}))
		if got := f.measureAge(now); got != tt.want {
			t.Errorf("%+v: the age is %v", tt, got)
		}
	}
}

// The age is measured only while a rule about this sense reads it. It notices an append to a file that stays open.
func TestFileAgeIsMeasuredOnlyWhileARuleReadsIt(t *testing.T) {
	dir := t.TempDir()
	log := must[*os.File](t)(os.Create(filepath.Join(dir, "log")))
	defer log.Close()
	long := time.Now().Add(-time.Hour)
	do(t, os.Chtimes(log.Name(), long, long), os.Chtimes(dir, long, long))
	sense := newFiles(t, dir)
	users := must[*UserSenses](t)(NewUserSenses(UserSensesConfig{Now: bootNow}))
	users.Set([]SingleTargetSense{sense})
	counts, ages := ruleReading(t, "sense:x", "sense.count > 0"), ruleReading(t, "sense:x", "sense.age_seconds > 60.0")

	users.setDependentRules([]*reflexes.Rule{counts, ruleReading(t, "sense:other", "sense.age_seconds > 60.0")}, false)
	synctest.Test(t, func(t *testing.T) {
		next := time.NewTimer(time.Second)
		sense.reportAge(func(readings []reflexes.Reading) {
			if readings[0].Value.Known() {
				t.Errorf("measured without a reader: %v", readings)
			}
		}, next)
		if next.Stop() {
			t.Error("the timer runs without a reader")
		}
	})

	e := listen(t, users)
	e.waitFor(reflexes.SenseCount, "x", known)
	users.setDependentRules([]*reflexes.Rule{counts, ages}, false)
	e.waitFor(reflexes.SenseAge, "x", func(v reflexes.Value) bool { return v.Known() && v.AsFloat() >= 3600 })
	_, err := log.WriteString("line\n")
	do(t, err)
	e.waitFor(reflexes.SenseAge, "x", func(v reflexes.Value) bool { return v.Known() && v.AsFloat() < 600 })
}
