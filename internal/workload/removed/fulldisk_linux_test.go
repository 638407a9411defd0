package removed

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// TestRemoveOnAFullDisk: deleting an app to make room works on a full disk.
func TestRemoveOnAFullDisk(t *testing.T) {
	tiertest.NeedRoot(t, "to mount a small tmpfs")
	dir := t.TempDir()
	if err := unix.Mount("tmpfs", dir, "tmpfs", 0, "size=8m,nr_inodes=150"); err != nil {
		t.Skipf("mount tmpfs: %v", err)
	}
	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })
	if err := durable.ReserveDiskSpace(dir); err != nil {
		t.Fatal(err)
	}
	apps := filepath.Join(dir, "apps")
	write(t, filepath.Join(apps, "db/0/state/file"))
	for n := 0; ; n++ {
		err := os.WriteFile(filepath.Join(apps, "db/0/state", strconv.Itoa(n)), nil, 0o600)
		if errors.Is(err, unix.ENOSPC) {
			break
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	root, err := os.OpenRoot(apps)
	if err != nil {
		t.Fatal(err)
	}
	defer root.Close()
	s := Open(apps)
	if err := s.SoftDeleteDir(root, "db/0", "db", "0"); err != nil {
		t.Fatal(err)
	}
	if list := s.List(); len(list) != 1 || !exists(filepath.Join(list[0].Path, "state/file")) {
		t.Errorf("kept: %+v", list)
	}
}
