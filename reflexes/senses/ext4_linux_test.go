package senses

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// Linux 6.12 to 6.14 treat an error as later kernels treat a shutdown.
func TestExt4ThatHasFailedIsReadOnly(t *testing.T) {
	tiertest.Slow(t, "makes file systems")
	if _, err := exec.LookPath("mkfs.ext4"); err != nil || os.Geteuid() != 0 {
		t.Skip("needs root and mkfs.ext4")
	}
	for name, fail := range map[string]func(d localDisk) error{
		"error": func(d localDisk) error {
			return os.WriteFile(filepath.Join("/sys/fs/ext4", filepath.Base(d.Source), "trigger_fs_error"), []byte("a test"), 0)
		},
		"shutdown": func(d localDisk) error {
			const shutdown, withoutFlush = 0x8004587d, 2 // EXT4_IOC_SHUTDOWN
			dir, err := os.Open(d.Point)
			if err != nil {
				return err
			}
			defer dir.Close()
			return unix.IoctlSetPointerInt(int(dir.Fd()), shutdown, withoutFlush)
		},
	} {
		t.Run(name, func(t *testing.T) {
			image, point := filepath.Join(t.TempDir(), "image"), t.TempDir()
			mount := exec.Command("sh", "-ec", `mkfs.ext4 -q "$0" 8M; mount -o loop,errors=remount-ro "$0" "$1"`, image, point)
			if out, err := mount.CombinedOutput(); err != nil {
				t.Skipf("needs a loop device: %v: %s", err, out)
			}
			defer unix.Unmount(point, unix.MNT_DETACH)

			look := func() (disk localDisk, readOnly bool) {
				disks, err := localDisks("/proc", []string{point})
				if err != nil {
					t.Fatal(err)
				}
				disk = disks[slices.IndexFunc(disks, func(d localDisk) bool { return d.path == point })]
				var st unix.Statfs_t
				if err := disk.statfs(&st); err != nil {
					t.Fatal(err)
				}
				return disk, disk.isReadOnly("/proc", &st)
			}
			disk, readOnly := look()
			if readOnly {
				t.Fatal("it is read-only before the fault")
			}
			if err := fail(disk); err != nil {
				t.Fatal(err)
			}
			if os.WriteFile(filepath.Join(point, "file"), nil, 0o644) == nil {
				t.Fatal("it still takes writes")
			}
			if disk, readOnly := look(); !readOnly {
				t.Errorf("it is not read-only with the options %s", disk.Options)
			}
		})
	}
}
