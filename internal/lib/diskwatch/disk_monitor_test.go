package diskwatch

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

func TestDiskIsUnwritableIfFullOutOfInodesOrReadOnly(t *testing.T) {
	for _, c := range []struct {
		name string
		f    diskStats
		was  bool
		want string
	}{
		{"well", diskStats{free: 5 << 20, size: 1 << 40}, false, ""},
		{"full", diskStats{free: 3 << 20, size: 1 << 40}, false, "disk full"},
		{"not well again yet", diskStats{free: 5 << 20, size: 1 << 40}, true, "disk full"},
		{"well again", diskStats{free: 9 << 20, size: 1 << 40}, true, ""},
		{"a small disk is well with little", diskStats{free: 2 << 20, size: 64 << 20}, false, ""},
		{"no inodes", diskStats{free: 1 << 30, size: 1 << 40, filesFree: 3, files: 1 << 20}, false, "disk out of inodes"},
		{"no limit of inodes", diskStats{free: 1 << 30, size: 1 << 40}, false, ""},
		{"read-only", diskStats{free: 1 << 30, size: 1 << 40, readOnly: true}, false, "file system read-only"},
	} {
		if got := c.f.whyUnwritable(c.was); got != c.want {
			t.Errorf("%s: %q, want %q", c.name, got, c.want)
		}
	}
}

// Each kind of write failure is reported within seconds, once when it begins and once when it
// ends, even if the disk's statistics do not show it.
func TestWatchReportsEachWriteFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var refusal error
		var mu sync.Mutex // guards the variables that the watch's callbacks use
		locked := func(do func()) { mu.Lock(); defer mu.Unlock(); do() }
		f, tries, changes := diskStats{free: 1 << 30, size: 1 << 40}, 0, []string{}
		w := New(Config{
			Dir: t.TempDir(), Changed: func(c DiskStateChange) { locked(func() { changes = append(changes, fmt.Sprint(c.Why, " ", c.After)) }) },
			stat:      func(string) (diskStats, error) { mu.Lock(); defer mu.Unlock(); return f, nil },
			testWrite: func(string) error { mu.Lock(); defer mu.Unlock(); tries++; return refusal },
		})
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error, 1)
		go func() { done <- w.Run(ctx) }()
		expect := func(what, why string, want ...string) {
			t.Helper()
			synctest.Wait()
			if !slices.Equal(changes, want) || w.WhyUnwritable() != why {
				t.Errorf("%s: told %q and says %q, want %q and %q", what, changes, w.WhyUnwritable(), want, why)
			}
			locked(func() { changes = changes[:0] })
		}
		time.Sleep(10 * time.Minute)
		expect("a disk that is well", "")
		if tries > 1 {
			t.Errorf("%d writes were tried within 10 minutes", tries)
		}
		locked(func() { refusal = &os.PathError{Op: "write", Path: "x", Err: syscall.EDQUOT} })
		w.ReportWriteError(refusal)
		time.Sleep(checkEvery)
		expect("a quota that somebody met", "disk quota exceeded", "disk quota exceeded 0s")
		time.Sleep(time.Minute)
		expect("the same a minute later", "disk quota exceeded")
		locked(func() { refusal = nil })
		time.Sleep(checkEvery)
		expect("room again", "", " 1m2s")
		locked(func() { f.free = 0 })
		time.Sleep(checkEvery)
		expect("a full disk", "disk full", "disk full 0s")
		locked(func() { f.free, refusal = 1<<30, syscall.EIO })
		time.Sleep(checkEvery)
		expect("I/O errors instead", "I/O errors", "I/O errors 0s")
		locked(func() { refusal = nil })
		time.Sleep(checkEvery)
		expect("well again", "", " 4s")
		w.ReportWriteError(os.ErrNotExist)
		time.Sleep(checkEvery)
		expect("an error that says nothing of the disk", "")
		locked(func() { f.free, refusal = f.free-idleBytes, syscall.EDQUOT })
		time.Sleep(testWriteEvery)
		expect("a quota that a copy has filled", "disk quota exceeded", "disk quota exceeded 0s")
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}

// On a disk with room there are spare files.
func TestReserveFilesAreCreatedWhenSpaceIsFree(t *testing.T) {
	dir := t.TempDir()
	w := New(Config{Dir: dir})
	if found := w.checkWritable(true); found.why != "" {
		t.Fatal(found.why)
	}
	if err := probeDisk(dir); err != nil {
		t.Error(err)
	}
	if spare, err := os.ReadDir(filepath.Join(dir, "spare")); err != nil || len(spare) == 0 {
		t.Errorf("%d spare files, %v", len(spare), err)
	}
}

// The disk is idle, so the watch makes no test write. Its touch has to find both faults.
func TestIdleDiskThatHangsOrTurnsReadOnly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var disk atomic.Pointer[func() error]
		set := func(f func() error) { disk.Store(&f) }
		access := func(string) error { return (*disk.Load())() }
		set(func() error { return nil })
		w := New(Config{
			Dir: t.TempDir(), Changed: func(DiskStateChange) {}, testWrite: access, probe: access,
			stat: func(string) (diskStats, error) { return diskStats{free: 1 << 30, size: 1 << 40}, nil },
		})
		go w.Run(t.Context())
		expect := func(after time.Duration, why string) {
			t.Helper()
			time.Sleep(after)
			if synctest.Wait(); w.WhyUnwritable() != why {
				t.Errorf("%q, want %q", w.WhyUnwritable(), why)
			}
		}
		expect(time.Minute, "")

		thawed := make(chan struct{})
		set(func() error { <-thawed; return nil })
		expect(15*time.Second, "")
		expect(7*time.Second, "disk hangs")
		close(thawed)
		expect(0, "")

		set(func() error { return syscall.EROFS })
		expect(5*time.Second, "file system read-only")
	})
}
