//go:build linux

package transfer

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// PostgreSQL writes to a file in one process. Another process opens it later, and must get the error of a lost write.
func TestFlushLeavesAWriteErrorToTheApp(t *testing.T) {
	tiertest.Slow(t, "makes file systems")
	needRoot(t)
	store, home := t.TempDir(), t.TempDir()
	image, db := filepath.Join(store, "image"), filepath.Join(home, "db")
	must(t, unix.Mount("tmpfs", store, "tmpfs", 0, "size=16m"))
	t.Cleanup(func() { unix.Unmount(store, unix.MNT_DETACH) })
	if err := errors.Join(run("mkfs.ext4", "-q", "-b", "4096", image, "16M"), run("mount", "-o", "loop", image, home)); err != nil {
		t.Skip("needs loop devices and ext4", err)
	}
	t.Cleanup(func() { unix.Unmount(home, unix.MNT_DETACH) })
	withFile := func(path string, use func(*os.File) error) error {
		f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
		must(t, err)
		defer f.Close()
		return use(f)
	}
	write := func(f *os.File) error { _, err := f.Write(noise(4096, 1)); return err }

	// The disk can no longer write the block of the file, because its image has a hole there, and no free space.
	must(t, withFile(db, write), withFile(db, (*os.File).Sync), withFile(db, func(f *os.File) error {
		m, err := readExtentMap(f)
		must(t, err)
		return withFile(image, func(disk *os.File) error {
			return unix.Fallocate(int(disk.Fd()), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, m.written[0].shift, 4096)
		})
	}))
	if os.WriteFile(store+"/filler", make([]byte, 16<<20), 0o600) == nil {
		t.Fatal("the store is not full")
	}

	must(t, withFile(db, write), withFile(db, func(f *os.File) error {
		if flushDirtyPages(int(f.Fd())) {
			t.Error("the flush has succeeded")
		}
		return nil
	}), os.Remove(store+"/filler"))
	if withFile(db, (*os.File).Sync) == nil {
		t.Error("the app's fsync has succeeded")
	}
}
