package filecopy

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// manyFiles returns a tree with the given number of files in each of its directories.
func manyFiles(dirs, files int, text string) tree {
	all := tree{}
	for d := range dirs {
		all[fmt.Sprint("d", d)] = "/"
		for f := range files {
			all[fmt.Sprintf("d%d/f%d", d, f)] = text
		}
	}
	return all
}

func TestFlushesDoNotGrowWithTheFiles(t *testing.T) {
	for name, c := range map[string]struct {
		before, sent       tree
		opt                Options
		files, fileSystems int
	}{
		"one file waits for no other program": {sent: tree{"f": "new"}, files: 3},
		"new directories":                     {sent: manyFiles(3, 100, "new"), files: 2, fileSystems: 1},
		"replaced files":                      {before: manyFiles(3, 100, "old"), sent: manyFiles(3, 100, "new"), files: 5, fileSystems: 1},
		"a new volume":                        {sent: manyFiles(3, 100, "new"), opt: Options{Whole: true, Hidden: true}, fileSystems: 1},
		"two batches":                         {before: manyFiles(300, 1, "old"), sent: manyFiles(300, 1, "new"), fileSystems: 3},
	} {
		t.Run(name, func(t *testing.T) {
			to, files, fileSystems := c.before.root(t), 0, 0
			fl := &flusher{syncFile: func(*os.File) error { files++; return nil }, syncFileSystem: func(*os.File) error { fileSystems++; return nil }}
			must(t, unpack(packed(t, c.sent.root(t), "."), to, ".", c.opt, fl))
			if got := read(t, to); !maps.Equal(got, c.sent) {
				t.Errorf("the destination has %q", got)
			}
			if fl.fileSystem != nil && (files != c.files || fileSystems != c.fileSystems) {
				t.Errorf("%d calls of fsync and %d of syncfs, want %d and %d", files, fileSystems, c.files, c.fileSystems)
			} else if fl.fileSystem == nil && files < len(c.sent) {
				t.Errorf("%d calls of fsync for %d entries on a file system without syncfs", files, len(c.sent))
			}
		})
	}
}

func TestFailedFlushChangesNothing(t *testing.T) {
	for _, files := range []int{1, 2 * fewFiles} {
		before := manyFiles(1, files, "old")
		to, fail := before.root(t), func(*os.File) error { return unix.EIO }
		err := unpack(packed(t, manyFiles(2, files, "new").root(t), "."), to, ".", Options{}, &flusher{syncFile: fail, syncFileSystem: fail})
		if got := read(t, to); !errors.Is(err, unix.EIO) || !maps.Equal(got, before) {
			t.Errorf("%d files: %v, %q", files, err, got)
		}
	}
}

func TestDirectoryKeepsItsTimeAfterItsEntriesGetTheirNames(t *testing.T) {
	then := time.Unix(1e9, 0)
	for _, opt := range []Options{{Owners: true}, {Whole: true}, {Whole: true, Hidden: true}} {
		from, to := tree{"d/e/f": "new", "d/n/f": "new"}.root(t), tree{"d/e/f": "old"}.root(t)
		dirs := []string{"d/n"}
		if opt.Owners {
			dirs = append(dirs, "d/e", "d")
		}
		for _, dir := range dirs {
			must(t, from.Chtimes(dir, then, then))
		}
		must(t, Unpack(packed(t, from, "."), to, ".", opt))
		for _, dir := range dirs {
			if info, err := to.Stat(dir); err != nil || !info.ModTime().Equal(then) {
				t.Errorf("%+v: %s: %v, %v", opt, dir, info, err)
			}
		}
		if got := read(t, to); !maps.Equal(got, read(t, from)) {
			t.Errorf("%+v: %q", opt, got)
		}
	}
}

// The power fails before each flush of a copy in turn, after an interrupt, and after a success.
func TestPowerCutLeavesEachEntryWholeOrAbsent(t *testing.T) {
	tiertest.NeedRoot(t, "to mount a file system")
	if _, err := os.Stat("/dev/loop-control"); err != nil {
		t.Skip("needs loop devices")
	}
	for _, files := range []int{1, 2 * fewFiles} {
		before, sent := manyFiles(1, files, "old"), manyFiles(2, files, strings.Repeat("new", 2000))
		stream := packed(t, sent.root(t), ".").Bytes()
		check := func(when string, got tree, complete bool) {
			for name, text := range sent {
				_, shown := got["d1"]
				if mayBeOld := !complete && (strings.HasPrefix(name, "d0") || !shown); got[name] != text && (!mayBeOld || got[name] != before[name]) {
					t.Fatalf("%d files, %s: %s has %.20q", files, when, name, got[name])
				}
			}
		}

		d := mountDisk(t, before)
		if Unpack(io.MultiReader(bytes.NewReader(stream[:len(stream)*3/4]), iotest.ErrReader(io.ErrClosedPipe)), d.root, ".", Options{}) == nil {
			t.Fatal("a broken stream was accepted")
		}
		check("after an interrupt", d.readAfterPowerCut(true), false)

		d = mountDisk(t, before)
		afterCheck := func(flush func(*os.File) error) func(*os.File) error {
			return func(f *os.File) error {
				check("before a flush", d.readAfterPowerCut(true), false)
				return flush(f)
			}
		}
		must(t, unpack(bytes.NewReader(stream), d.root, ".", Options{}, &flusher{syncFile: afterCheck((*os.File).Sync), syncFileSystem: afterCheck(durable.SyncFileSystem)}))

		d = mountDisk(t, before)
		must(t, Unpack(bytes.NewReader(stream), d.root, ".", Options{}))
		check("after the end", d.readAfterPowerCut(false), true)
	}
}

// disk is an ext4 file system that writes content only when it is asked to.
type disk struct {
	t     *testing.T
	image string
	root  *os.Root
}

func mountDisk(t *testing.T, files tree) disk {
	d := disk{t: t, image: filepath.Join(t.TempDir(), "image")}
	must(t, tiertest.Run("/", "mkfs.ext4", "-q", "-d", files.root(t).Name(), d.image, "4m"))
	d.root = mountImage(t, d.image)
	return d
}

func mountImage(t *testing.T, image string) *os.Root {
	dir := t.TempDir()
	must(t, tiertest.Run("/", "mount", "-o", "loop,noauto_da_alloc,noinit_itable,commit=600", image, dir))
	root, err := os.OpenRoot(dir)
	t.Cleanup(func() { must(t, unix.Unmount(dir, unix.MNT_DETACH), root.Close()) })
	must(t, err)
	return root
}

// readAfterPowerCut returns the files that have reached the device. With commitNames, the journal is written first, as the
// flush of any other program would do.
func (d disk) readAfterPowerCut(commitNames bool) tree {
	if commitNames {
		must(d.t, durable.Replace(filepath.Join(d.root.Name(), "lost+found", "other"), nil, 0o600))
	}
	image := filepath.Join(d.t.TempDir(), "image")
	must(d.t, tiertest.Run("/", "cp", "--sparse=always", d.image, image))
	return read(d.t, mountImage(d.t, image))
}

// BenchmarkCopy compares the copy of 5,000 files of 2 KB with tar and one sync.
func BenchmarkCopy(b *testing.B) {
	from := manyFiles(50, 100, strings.Repeat("x", 2000)).root(b)
	for _, name := range []string{"new", "replace"} {
		b.Run(name, func(b *testing.B) {
			var ours, floor time.Duration
			for b.Loop() {
				to, toFloor := tree{}.root(b), tree{}.root(b)
				if name == "replace" {
					must(b, os.CopyFS(to.Name(), from.FS()), os.CopyFS(toFloor.Name(), from.FS()))
				}
				must(b, tiertest.Run("/", "sync", "-f", to.Name()))

				begun := time.Now()
				must(b, exec.CommandContext(b.Context(), "sh", "-c", `tar -C "$0" -c . | tar -C "$1" -x && sync -f "$1"`, from.Name(), toFloor.Name()).Run())
				floor += time.Since(begun)
				begun = time.Now()
				must(b, Unpack(packed(b, from, "."), to, ".", Options{Inherit: true}))
				ours += time.Since(begun)
			}
			b.ReportMetric(float64(ours)/float64(floor), "x-tar")
		})
	}
}
