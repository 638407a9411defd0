package durable

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// On a disk without free blocks or inodes, small files can change any number of times,
// even while another writer takes all freed space.
func TestSmallFilesCanBeRewrittenOnAFullDisk(t *testing.T) {
	for _, c := range []struct {
		name, options string
		fill          func(t *testing.T, dir string)
	}{
		{"blocks", "size=8m", fillBlocks},
		{"inodes", "size=8m,nr_inodes=200", fillInodes},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := smallDisk(t, c.options)
			sub := filepath.Join(dir, "supervision")
			if err := os.Mkdir(sub, 0o700); err != nil {
				t.Fatal(err)
			}
			if err := ReserveDiskSpace(dir); err != nil {
				t.Fatal(err)
			}
			paths := []string{filepath.Join(dir, "stops"), filepath.Join(sub, "web.0"), filepath.Join(sub, "web.1")}
			for _, path := range paths[:2] { // the third is new on the full disk
				if err := Replace(path, []byte("before"), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			for round := range 100 {
				c.fill(t, dir)
				for i, path := range paths {
					change := Replace
					if i == 1 {
						change = ReplaceNoSync
					}
					want := []byte(strings.Repeat(fmt.Sprint(round), 1+round*30))
					if err := change(path, want, 0o640); err != nil {
						t.Fatalf("round %d, %s: %v", round, path, err)
					}
					if got, err := os.ReadFile(path); err != nil || !bytes.Equal(got, want) {
						t.Fatalf("round %d, %s: %d bytes and %v, want %d", round, path, len(got), err, len(want))
					}
				}
			}
			if info, err := os.Stat(paths[0]); err != nil || info.Mode() != 0o640 {
				t.Errorf("mode %v, %v", info.Mode(), err)
			}
			if left, err := os.ReadDir(sub); err != nil || len(left) != 2 {
				t.Errorf("%v, %v, want two files", left, err)
			}
		})
	}
}

// Provide restores used spare files once there is room.
func TestUsedReserveFilesAreRecreated(t *testing.T) {
	dir := smallDisk(t, "size=8m")
	rooms := func() (n int, sum int64) {
		for _, path := range preallocFilesThatFit(filepath.Join(dir, SpareDir), 0) {
			info, err := os.Stat(path)
			if err != nil {
				t.Fatal(err)
			}
			n, sum = n+1, sum+allocatedBytes(info)
		}
		return n, sum
	}
	if err := ReserveDiskSpace(dir); err != nil {
		t.Fatal(err)
	}
	n, sum := rooms()
	if want := int64(64*4<<10 + 16*64<<10 + 4<<20); n != 84 || sum != want {
		t.Fatalf("%d spare files of %d bytes, want 84 of %d", n, sum, want)
	}
	for i := range 20 {
		fillBlocks(t, dir)
		if err := Replace(filepath.Join(dir, fmt.Sprint("new", i)), make([]byte, 9000), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for _, content := range []string{"secret", "other"} {
		fillBlocks(t, dir)
		if err := Replace(filepath.Join(dir, "new0"), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if now, _ := rooms(); now != 64 {
		t.Errorf("%d spare files after 20 new files, want 64", now)
	}
	if err := os.Truncate(filepath.Join(dir, "rubbish"), 0); err != nil {
		t.Fatal(err)
	}
	if err := ReserveDiskSpace(dir); err != nil {
		t.Fatal(err)
	}
	for _, path := range preallocFilesThatFit(filepath.Join(dir, SpareDir), 0) {
		if b, err := os.ReadFile(path); err != nil || bytes.Contains(b, []byte("secret")) {
			t.Errorf("%s has what another file had, or %v", path, err)
		}
	}
	if again, sumAgain := rooms(); again != n || sumAgain != sum {
		t.Errorf("%d spare files of %d bytes, want %d of %d", again, sumAgain, n, sum)
	}
}

// An unrelated directory above data_dir may also be called spare. Its files stay
// untouched.
func TestFullDiskHandlingIgnoresAForeignDirectoryNamedSpare(t *testing.T) {
	disk := smallDisk(t, "size=8m")
	kept := filepath.Join(disk, SpareDir, "backup-2026")
	dir := filepath.Join(disk, "data")
	for _, made := range []string{filepath.Dir(kept), dir} {
		if err := os.Mkdir(made, 0o700); err != nil {
			t.Fatal(err)
		}
	}
	for _, path := range []string{kept, filepath.Join(dir, "env"), filepath.Join(dir, "stops")} {
		if err := os.WriteFile(path, []byte("theirs"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	fillBlocks(t, disk)
	if err := Replace(filepath.Join(dir, "stops"), []byte("ours"), 0o600); !errors.Is(err, unix.ENOSPC) {
		t.Errorf("replace on a full disk without spare files: %v, want %v", err, unix.ENOSPC)
	}
	if err := RemoveAndReserveSpace(filepath.Join(dir, "env")); err != nil {
		t.Error(err)
	}
	if b, err := os.ReadFile(kept); err != nil || string(b) != "theirs" {
		t.Errorf("%s has %q, %v", kept, b, err)
	}
	if list, err := os.ReadDir(filepath.Dir(kept)); err != nil || len(list) != 1 {
		t.Errorf("%v, %v, want one file", list, err)
	}
}

// If the file system cannot reserve blocks, RemoveAndReserveSpace deletes the file, which may hold a
// secret.
func TestFileIsDeletedIfItsBlocksCannotBeKeptInReserve(t *testing.T) {
	dir := mount(t, "ramfs", "")
	if err := ReserveDiskSpace(dir); err != nil {
		t.Fatal(err)
	}
	env := filepath.Join(dir, "web.env")
	if err := os.WriteFile(env, []byte("PASSWORD=secret"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(RemoveAndReserveSpace(env), ReserveDiskSpace(dir)); err != nil {
		t.Fatal(err)
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("%v, %v, want nothing", left, err)
	}
}

func smallDisk(t *testing.T, options string) string {
	t.Helper()
	return mount(t, "tmpfs", options)
}

func mount(t *testing.T, kind, options string) string {
	t.Helper()
	tiertest.NeedRoot(t, "to mount a file system")
	dir := t.TempDir()
	if err := unix.Mount(kind, dir, kind, 0, options); err != nil {
		t.Skipf("mount %s: %v", kind, err)
	}
	t.Cleanup(func() {
		if err := unix.Unmount(dir, unix.MNT_DETACH); err != nil {
			t.Error(err)
		}
	})
	return dir
}

func fillBlocks(t *testing.T, dir string) {
	t.Helper()
	f, err := os.OpenFile(filepath.Join(dir, "rubbish"), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	for size := 1 << 20; size > 0; {
		if _, err := f.Write(make([]byte, size)); errors.Is(err, unix.ENOSPC) {
			size /= 2
		} else if err != nil {
			t.Fatal(err)
		}
	}
}

func fillInodes(t *testing.T, dir string) {
	t.Helper()
	for i := 0; ; i++ {
		f, err := os.OpenFile(filepath.Join(dir, fmt.Sprint("rubbish", i)), os.O_CREATE|os.O_RDWR, 0o600)
		if errors.Is(err, unix.ENOSPC) {
			return
		}
		if err != nil {
			t.Fatal(err)
		}
		f.Close()
	}
}
