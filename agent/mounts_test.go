package agent

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

func TestMissingMountIsFoundInFstab(t *testing.T) {
	const fstab = "# <file system> <mount point>\nUUID=1 / ext4 defaults 0 1\n" +
		"UUID=2 /srv/big\\040disk xfs nofail 0 2\n/dev/sdc1 /srv ext4 defaults 0 2\nnone none swap sw 0 0\n"
	mount := func(point string) string {
		return "36 25 8:1 / " + strings.ReplaceAll(point, " ", `\040`) + " rw,relatime shared:1 - ext4 /dev/sda1 rw\n"
	}
	for _, c := range []struct{ name, dir, mounts, want string }{
		{"on the root file system", "/var/lib/ganglion", mount("/"), ""},
		{"not mounted", "/srv/big disk/ganglion", mount("/") + mount("/srv"), "/srv/big disk"},
		{"itself a mount point", "/srv/big disk", mount("/") + mount("/srv"), "/srv/big disk"},
		{"mounted", "/srv/big disk/ganglion", mount("/") + mount("/srv") + mount("/srv/big disk"), ""},
		{"another name that begins alike", "/srvother/ganglion", mount("/"), ""},
	} {
		if got := missingMount(c.dir, fstab, c.mounts); got != c.want {
			t.Errorf("%s: %q, want %q", c.name, got, c.want)
		}
	}
}

// An agent refuses to start while the disk of its data directory is not mounted, and opens the
// directory once it is.
func TestDataDirNotMountedYet(t *testing.T) {
	tiertest.NeedRoot(t, "to mount a small tmpfs")
	disk, fstab := t.TempDir(), filepath.Join(t.TempDir(), "fstab")
	if err := os.WriteFile(fstab, []byte("tmpfs "+disk+" tmpfs defaults 0 0\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	cfg := Config{Name: "h1", DataDir: disk, Socket: filepath.Join(t.TempDir(), "s"), Advertise: "127.0.0.1", Driver: "process"}
	cfg.seams().Fstab = fstab
	if _, err := New(cfg); !errors.Is(err, ErrNotMounted) || !strings.Contains(err.Error(), disk) {
		t.Fatalf("without its disk: %v", err)
	}
	if left, err := os.ReadDir(disk); err != nil || len(left) > 0 {
		t.Errorf("left in the empty directory: %v, %v", left, err)
	}
	if err := unix.Mount("tmpfs", disk, "tmpfs", 0, "size=64m"); err != nil {
		t.Skipf("mount tmpfs: %v", err)
	}
	defer unix.Unmount(disk, unix.MNT_DETACH) //nolint:errcheck // the test is over
	a, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(a.local.Close(), a.driver.close(), a.store.close()); err != nil {
		t.Error(err)
	}
}

func TestAgentThatHasRunWithoutItsDiskStillWaitsForIt(t *testing.T) {
	dir, fstab := t.TempDir(), filepath.Join(t.TempDir(), "fstab")
	err := errors.Join(os.WriteFile(fstab, []byte("/dev/sdb1 "+dir+" ext4 nofail 0 2\n"), 0o600), os.WriteFile(filepath.Join(dir, lockName), nil, 0o600))
	if err != nil {
		t.Fatal(err)
	}
	if err := checkMounted(dir, fstab); !errors.Is(err, ErrNotMounted) || !strings.Contains(err.Error(), "beneath the mount point") {
		t.Errorf("got %v", err)
	}
}
