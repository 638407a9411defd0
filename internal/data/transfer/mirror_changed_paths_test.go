//go:build linux

package transfer

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// watchedPair is a pair whose home has a file system of its own, and is watched however small it is. The
// test's process is the writer.
type watchedPair struct {
	*pair
	outside string // on the same file system
	quick   bool   // the last pause had a quick pass
}

func newWatchedPair(t *testing.T, fs string) *watchedPair {
	tiertest.Heavy(t, "needs the right to use fanotify")
	_, disk := loopDisk(t, fs)
	p := &watchedPair{pair: newPair(t, disk, memoryDir(t)), outside: filepath.Join(disk, "outside")}
	must(t, os.Mkdir(p.outside, 0o700))
	top, err := os.Open(p.from)
	must(t, err)
	defer top.Close()
	w := newChangeWatch(top)
	if w.close(); w == nil {
		t.Skip("needs fanotify")
	}
	p.sender.minEntriesToWatch = 0
	p.capture.Pause = func(context.Context, time.Duration) (workload.Pause, error) {
		p.before()
		entries := p.sender.entryCount
		p.sender.entryCount = -1 // a full pass counts them
		return workload.Pause{Pids: []int{os.Getpid()}, Resume: func() error {
			if p.quick = p.sender.entryCount < 0; p.quick {
				p.sender.entryCount = entries
			}
			return nil
		}}, nil
	}
	return p
}

// round runs a round with a pause, before which change is called, and compares the trees.
func (p *watchedPair) round(t *testing.T, change func()) {
	t.Helper()
	p.write(t, "tick", fmt.Append(nil, time.Now()))
	settle(t) // so that the live pass trusts all files
	p.before = change
	p.sync(t)
	p.idle()
}

// heldFiles are files that a writer keeps open or mapped.
type heldFiles struct {
	open   []*os.File
	mapped [][]byte
}

func (h *heldFiles) release() {
	for _, f := range h.open {
		f.Close()
	}
	for _, m := range h.mapped {
		_ = unix.Munmap(m)
	}
	*h = heldFiles{}
}

// scribble writes to a mapping through the kernel, which gives an error and no signal if the file has shrunk.
// unix.Getrandom may write from user space.
func scribble(mem []byte) {
	_, _, _ = unix.Syscall(unix.SYS_GETRANDOM, uintptr(unsafe.Pointer(&mem[0])), 8, 0)
}

// writeAsync writes by the kernel's AIO, as InnoDB does. That has no event.
func writeAsync(f *os.File, data []byte) error {
	var ring uintptr
	if _, _, errno := unix.Syscall(unix.SYS_IO_SETUP, 1, uintptr(unsafe.Pointer(&ring)), 0); errno != 0 {
		return errno
	}
	defer unix.Syscall(unix.SYS_IO_DESTROY, ring, 0, 0) // it waits for the write
	var pins runtime.Pinner
	defer pins.Unpin()
	iocb := &struct {
		_        [2]uint64
		op, prio uint16
		fd       uint32
		buf, n   uint64
		_        [3]uint64
	}{op: 1, fd: uint32(f.Fd()), buf: uint64(uintptr(unsafe.Pointer(&data[0]))), n: uint64(len(data))}
	pins.Pin(&data[0])
	pins.Pin(iocb)
	if _, _, errno := unix.Syscall(unix.SYS_IO_SUBMIT, ring, 1, uintptr(unsafe.Pointer(&iocb))); errno != 0 {
		return errno
	}
	return nil
}

// sly applies one file operation that a watch could overlook, and ignores failures.
func (p *watchedPair) sly(rng *rand.Rand, h *heldFiles) {
	a, b := p.path(names[rng.IntN(len(names))]), p.path(names[rng.IntN(len(names))])
	out := filepath.Join(p.outside, strconv.Itoa(rng.IntN(3)))
	write := func(name string) {
		if f, err := os.OpenFile(name, os.O_WRONLY|unix.O_NOFOLLOW, 0); err == nil {
			_, _ = f.Write(noise(20, rng.Uint64()))
			f.Close()
		}
	}
	switch op := rng.IntN(14); op {
	case 0, 1, 2:
		f, err := os.OpenFile(a, os.O_RDWR|unix.O_NOFOLLOW, 0)
		if err != nil {
			return
		}
		if op == 0 {
			h.open = append(h.open, f)
			return
		}
		if mem, err := unix.Mmap(int(f.Fd()), 0, 4096, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED); err == nil {
			h.mapped = append(h.mapped, mem)
		}
		f.Close()
	case 3, 4:
		for _, mem := range h.mapped {
			scribble(mem)
		}
		for _, f := range h.open {
			_, _ = f.Write(noise(20, rng.Uint64()))
		}
		if op == 4 && rng.IntN(2) == 0 {
			h.release()
		}
	case 5: // a link that is gone again
		if os.Link(a, out+".link") == nil {
			write(out + ".link")
			os.Remove(out + ".link")
		}
	case 6:
		_ = os.Link(a, out)
	case 7:
		write(out)
		write(out + "/a")
	case 8:
		_ = unix.Renameat2(unix.AT_FDCWD, a, unix.AT_FDCWD, b, unix.RENAME_EXCHANGE)
	case 9:
		if os.Rename(out, a) != nil {
			_ = os.Rename(a, out)
		}
	case 10:
		_ = os.Lchown(a, rng.IntN(3), rng.IntN(3))
	case 11:
		_ = unix.Lsetxattr(a, "user.a", noise(4, rng.Uint64()), 0)
	case 12:
		_ = unix.UtimesNanoAt(unix.AT_FDCWD, a, []unix.Timespec{{Nsec: unix.UTIME_OMIT}, {Sec: rng.Int64N(1e9)}}, unix.AT_SYMLINK_NOFOLLOW)
	case 13:
		_ = os.Truncate(a, rng.Int64N(9000))
	}
}

// owners lists the owner of each entry.
func owners(t *testing.T, dir string) (list []string) {
	must(t, filepath.WalkDir(dir, func(path string, _ os.DirEntry, err error) error {
		var st unix.Stat_t
		err = errors.Join(err, unix.Lstat(path, &st))
		list = append(list, fmt.Sprint(strings.TrimPrefix(path, dir), " ", st.Uid, st.Gid))
		return err
	}))
	return list
}

// A full pass gives the home's tree, so a quick one must too.
func TestIncrementalSyncsReproduceTheTree(t *testing.T) {
	for i, fs := range []string{"ext4", "xfs", "btrfs"} {
		t.Run(fs, func(t *testing.T) {
			p := newWatchedPair(t, fs)
			var h heldFiles
			defer h.release()
			for _, seed := range tiertest.Seeds(t, 3) {
				t.Logf("seed %d", seed)
				rng := rand.New(rand.NewPCG(seed, uint64(i)))
				stir := func(n int) {
					for range n {
						if rng.IntN(2) == 0 {
							p.sly(rng, &h)
						} else {
							churn(p.from, rng.Int(), rng.Int(), rng.Int(), rng.Int64N(1<<16))
						}
					}
				}
				for range 25 {
					stir(12)
					p.round(t, func() { stir(1 + rng.IntN(12)) })
					if equal(t, owners(t, p.from), owners(t, p.to)); !p.quick {
						t.Fatal("the pause had a full pass")
					}
				}
			}
		})
	}
}

// Writers that run during the live passes, the quick ones too, leave no trace in the mirror.
func TestIncrementalSyncsWithConcurrentWriters(t *testing.T) {
	p := newWatchedPair(t, "xfs")
	var h heldFiles
	defer h.release()
	rng := rand.New(rand.NewPCG(tiertest.Seeds(t, 1)[0], 6))
	for range 15 * len(tiertest.Seeds(t, 3)) {
		ctx, stop := context.WithCancel(t.Context())
		stopped := make(chan struct{})
		go func() {
			defer close(stopped)
			for ; ctx.Err() == nil; runtime.Gosched() {
				p.sly(rng, &h)
				churn(p.from, rng.Int(), rng.Int(), rng.Int(), rng.Int64N(1<<14))
			}
		}()
		p.round(t, func() { stop(); <-stopped })
		stop()
	}
}

func TestIncrementalSyncSeesWritesWithoutEvents(t *testing.T) {
	p := newWatchedPair(t, "ext4")
	for _, name := range []string{"mapped", "async", "dir/linked", "dir/other"} {
		p.write(t, name, noise(4096, 1))
	}
	f, err := os.OpenFile(p.path("mapped"), os.O_RDWR, 0)
	must(t, err)
	mem, err := unix.Mmap(int(f.Fd()), 0, 4096, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	must(t, err, f.Close())
	f, err = os.OpenFile(p.path("async"), os.O_RDWR, 0)
	must(t, err)
	h, link := heldFiles{[]*os.File{f}, [][]byte{mem}}, filepath.Join(p.outside, "link")
	defer h.release()
	for _, change := range []func() error{
		func() error { scribble(mem); return nil },
		func() error { return writeAsync(f, noise(100, 2)) },
		func() error { scribble(mem); h.release(); return nil },
		func() error {
			return errors.Join(os.Link(p.path("dir/linked"), link), os.WriteFile(link, []byte("new"), 0), os.Remove(link))
		},
	} {
		if p.round(t, func() { err = change() }); err != nil || !p.quick {
			t.Fatalf("%v; quick: %t", err, p.quick)
		}
	}
}

func TestMirrorScansAllFilesIfFanotifyMayHaveMissedChanges(t *testing.T) {
	p := newWatchedPair(t, "xfs")
	p.write(t, "dir/file", nil)
	queue, err := os.ReadFile("/proc/sys/fs/fanotify/max_queued_events")
	events, _ := strconv.Atoi(strings.TrimSpace(string(queue)))
	if err != nil { // before Linux 5.13
		events = 16384
	}
	full := func(what string, change func()) {
		t.Helper()
		if p.round(t, func() { change(); p.patch(t, "dir/file", 0, []byte(what)) }); p.quick {
			t.Errorf("%s: the pause had a quick pass", what)
		}
	}
	full("more events than the kernel queues", func() {
		for i := range events + 1 {
			name := filepath.Join(p.outside, strconv.Itoa(i))
			_ = errors.Join(os.Symlink("a", name), os.Remove(name))
		}
	})

	must(t, unix.Mount("tmpfs", p.path("dir"), "tmpfs", 0, ""))
	defer unix.Unmount(p.path("dir"), unix.MNT_DETACH)
	full("another file system", func() {})
	must(t, unix.Unmount(p.path("dir"), unix.MNT_DETACH))

	known := p.capture.Pause
	p.set(func(c *SnapshotOptions) {
		c.Pause = func(ctx context.Context, limit time.Duration) (workload.Pause, error) {
			pause, err := known(ctx, limit)
			pause.Pids = nil
			return pause, err
		}
	})
	full("unknown writers", func() {})
}

// The ledger of an earlier release has no inode numbers.
func TestIncrementalSyncUpgradesAnOldIndex(t *testing.T) {
	p := newWatchedPair(t, "ext4")
	p.write(t, "dir/file", nil)
	must(t, os.Symlink("file", p.path("dir/link")))
	p.round(t, func() {})
	x, err := openMirrorIndex(p.sender.cfg.Work, p.sender.boot, maxWrites, false)
	must(t, err)
	for _, at := range []struct{ dir, name string }{{".", "dir"}, {"dir", "file"}, {"dir", "link"}} {
		key := entryKey(x.lookup(at.dir).ID, at.name)
		e := x.entry(key)
		x.set(inodeKey(e.Ino, key), nil)
		e.Ino = 0
		x.setEntry(key, e)
	}
	must(t, x.commit())
	x.close()
	p.round(t, func() {
		link := filepath.Join(p.outside, "link")
		err = errors.Join(os.Link(p.path("dir/file"), link), os.WriteFile(link, []byte("new"), 0), os.WriteFile(p.path("dir/new"), nil, 0o600))
	})
	if err != nil || !p.quick {
		t.Errorf("%v; quick: %t", err, p.quick)
	}
}

func TestMirrorSyncReadsAConstantlyChangingFileOnlyOnce(t *testing.T) {
	const size = 4 << 20
	for _, fs := range []string{"ext4", "xfs"} {
		t.Run(fs, func(t *testing.T) {
			p := newWatchedPair(t, fs)
			p.sender.granularity = time.Hour // all files are busy
			p.write(t, "db", noise(size, 1))
			p.round(t, func() {})
			for i := range 3 {
				p.patch(t, "db", int64(i)*blockSize, []byte("live"))
				read := p.sender.bytesRead.Load()
				p.round(t, func() { p.patch(t, "db", size/2, fmt.Append(nil, i)) })
				if read = p.sender.bytesRead.Load() - read; i > 0 && read > size*9/8 {
					t.Errorf("round %d has read %d bytes of a file of %d", i, read, size)
				}
			}
			p.patch(t, "db", 0, noise(size, 2))
			read := p.sender.bytesRead.Load()
			if p.round(t, func() { read = p.sender.bytesRead.Load() - read }); fs == "ext4" && read < size {
				t.Error("a bulk load was left to the pause")
			}
		})
	}
}

func TestMirrorSyncDoesNotRepeatAnAppPauseThatTookTooLong(t *testing.T) {
	p := memoryPair(t)
	p.write(t, "db", noise(2<<20, 1))
	p.sync(t)
	p.idle()
	const limit = time.Minute
	pauses := 0
	for _, c := range []struct {
		cost   time.Duration
		pauses int
	}{{3 * limit, 0}, {3 * limit / 2, 1}, {3 * limit / 2, 1}, {limit / 2, 2}} {
		if shouldAttemptPause(c.cost, limit, p.sender.exceededLimit) {
			p.patch(t, "db", 0, fmt.Append(nil, c.cost))
			p.set(func(to *SnapshotOptions) {
				to.Pause = func(context.Context, time.Duration) (workload.Pause, error) {
					pauses++
					return workload.Pause{Began: time.Now().Add(-c.cost), Resume: func() error { return nil }}, nil
				}
			})
			_, err := p.try()
			if p.idle(); errors.As(err, new(*PauseError)) != (c.cost > limit) {
				t.Errorf("a pause of %v: %v", c.cost, err)
			}
		}
		if pauses != c.pauses {
			t.Errorf("%d pauses after one that needs %v, want %d", pauses, c.cost, c.pauses)
		}
	}
	if !shouldAttemptPause(3*limit/2, limit, p.sender.exceededLimit) {
		t.Error("a failure counts after a success")
	}
}

func TestHasherUsesSeveralCoresEvenIfGOMAXPROCSIsOne(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	if cores := len(newHasher(nil, nil).bufs); cores != min(runtime.NumCPU(), maxCores) {
		t.Errorf("%d of %d cores", cores, runtime.NumCPU())
	}
}

func FuzzEvents(f *testing.F) {
	f.Add(slices.Concat([]byte{52, 0, 0, 0, 3}, make([]byte, 19), []byte{1, 0, 28, 0}, make([]byte, 8), []byte{8, 0, 0, 0, 1, 0, 0, 0, 7}, make([]byte, 7)))
	f.Fuzz(func(t *testing.T, b []byte) {
		if named := false; parseEvents(b, func(changeEvent) { named = true }) && named != (len(b) > 0) {
			t.Error("an event names nothing")
		}
	})
}
