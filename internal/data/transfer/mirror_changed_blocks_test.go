//go:build linux

package transfer

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

var (
	watchRounds = flag.Int("watch-rounds", 20, "rounds of mixed writes under a watch of the disk, for each block size")
	watchDir    = flag.String("watch-dir", "", "a directory on ext4 for those rounds, instead of new loop devices")
)

type testGuard struct {
	off   atomic.Bool
	doubt error // read it while the sender is idle
}

func (g *testGuard) MayWatch() bool         { return !g.off.Load() }
func (g *testGuard) TurnOff(string)         { g.off.Store(true) }
func (g *testGuard) NoteFallback(why error) { g.doubt = why }

// ext4Image mounts a new ext4 with blocks of that size, and returns its image and its mount point.
func ext4Image(t testing.TB, size string, block int, options string) (image, dir string) {
	t.Helper()
	tiertest.Slow(t, "makes file systems")
	needRoot(t)
	image, dir = filepath.Join(t.TempDir(), "image"), t.TempDir()
	if err := errors.Join(run("truncate", "-s", size, image), run("mkfs.ext4", "-q", "-b", fmt.Sprint(block), image), run("mount", "-o", "loop,"+options, image, dir)); err != nil {
		t.Skip("needs loop devices and ext4", err)
	}
	t.Cleanup(func() { unix.Unmount(dir, unix.MNT_DETACH) })
	return image, dir
}

// blockPair is a pair with one large file, whose rounds watch the disk however fast the file is read.
type blockPair struct {
	*pair
	image       string
	db          *os.File
	guard       testGuard
	want        []byte // the file in the last pause
	readInPause int64
}

func newBlockPair(t *testing.T, home string, size int) *blockPair {
	if _, err := readTracepoint("block/block_bio_queue"); err != nil {
		t.Skip("needs the tracepoints of the block layer:", err)
	}
	p := &blockPair{pair: newPair(t, home, memoryDir(t))}
	p.sender.cfg.DiskWatch, p.sender.minReadTimeToWatch, p.sender.auditOneIn = &p.guard, -1, 1
	p.write(t, "db", noise(size, 1))
	var err error
	p.db, err = os.OpenFile(p.path("db"), os.O_RDWR, 0)
	must(t, err, p.db.Sync())
	t.Cleanup(func() { p.db.Close() })

	p.capture.Pause = func(context.Context, time.Duration) (workload.Pause, error) {
		p.before()
		p.writers.Lock()
		p.want = readInto(t, p.want, p.path("db"))
		read := p.sender.bytesRead.Load()
		return workload.Pause{Pids: []int{os.Getpid()}, Resume: func() error {
			p.readInPause = p.sender.bytesRead.Load() - read
			p.writers.Unlock()
			return nil
		}}, nil
	}
	return p
}

// mirroredBlockPair is a blockPair on a new disk, after its first round.
func mirroredBlockPair(t *testing.T, size int, options string) *blockPair {
	image, home := ext4Image(t, "64M", 4096, options)
	p := newBlockPair(t, home, size)
	p.image = image
	p.sync(t)
	p.idle()
	return p
}

func readInto(t testing.TB, buf []byte, path string) []byte {
	f, err := os.Open(path)
	all := bytes.NewBuffer(buf[:0])
	if err == nil {
		_, err = all.ReadFrom(f)
		f.Close()
	}
	if err != nil {
		t.Error(err)
	}
	return all.Bytes()
}

// roundWith runs a round, and calls the functions before its first live pass, after that pass, and before its pause.
func (p *blockPair) roundWith(t *testing.T, first func(*diskWatch), second, last func()) error {
	p.write(t, "tick", fmt.Append(nil, time.Now())) // so that the round has a pause
	p.sender.diskWatchHook, p.before, p.guard.doubt = first, last, nil
	once := sync.OnceFunc(second)
	p.set(func(c *SnapshotOptions) {
		c.AwaitOthers = func(_ context.Context, wantsPause bool) (bool, error) { once(); return wantsPause, nil }
	})
	_, err := p.try()
	p.idle()
	return err
}

// checkMirror compares the mirror with the full read of the last pause, and returns its content in buf.
func (p *blockPair) checkMirror(t *testing.T, buf []byte) []byte {
	t.Helper()
	got := readInto(t, buf, filepath.Join(p.to, "db"))
	if !bytes.Equal(got, p.want) {
		at := 0
		for at < min(len(got), len(p.want)) && got[at] == p.want[at] {
			at++
		}
		t.Fatalf("the mirror has %d bytes, the file had %d, and they differ at %d", len(got), len(p.want), at)
	}
	if !p.guard.MayWatch() {
		t.Fatal("the audit has turned the watch off")
	}
	return got
}

// writeBelowTheDevice changes a page of the file without a request to its block device.
func (p *blockPair) writeBelowTheDevice(t *testing.T, off int64) {
	m, errMap := readExtentMap(p.db)
	page := m.written.intersect(m.written, off+1)
	image, err := os.OpenFile(p.image, os.O_WRONLY, 0)
	if err == nil {
		_, err = image.WriteAt(noise(4096, 77), off+page[len(page)-1].shift)
	}
	if err := errors.Join(errMap, err, image.Close(), unix.Fadvise(int(p.db.Fd()), 0, 0, unix.FADV_DONTNEED)); err != nil {
		t.Error(err)
	}
}

func (p *blockPair) fallocate(t *testing.T, mode uint32, off, n int64) {
	if err := unix.Fallocate(int(p.db.Fd()), mode, off, n); err != nil {
		t.Error(err)
	}
}

const punchMode = unix.FALLOC_FL_PUNCH_HOLE | unix.FALLOC_FL_KEEP_SIZE

func leaveWatchAlone(*diskWatch) {}
func doNothing()                 {}

func TestPauseReadsOnlyTheWrittenBlocks(t *testing.T) {
	p := mirroredBlockPair(t, chunkSize+2<<20, "defaults")
	for _, state := range []string{"unchanged", "changed"} {
		if state == "unchanged" { // the live passes then read nothing of the file
			settle(t)
			must(t, p.roundWith(t, leaveWatchAlone, doNothing, doNothing))
		} else {
			p.patch(t, "db", 0, []byte(state))
			must(t, p.db.Sync())
		}
		must(t, p.roundWith(t, leaveWatchAlone, doNothing, func() {
			p.patch(t, "db", chunkSize-2, []byte(state)) // two blocks
			p.patch(t, "db", 5*blockSize, []byte(state))
		}))
		// A block that differs is read twice. The page cache may write a large folio for a small change.
		if p.checkMirror(t, nil); p.readInPause > int64(len(p.want))/2 || p.guard.doubt != nil {
			t.Errorf("%s file: the pause read %d bytes; doubt: %v", state, p.readInPause, p.guard.doubt)
		}
	}
}

func TestDiskIsWatchedOnlyIfThePauseWouldBeLong(t *testing.T) {
	p := mirroredBlockPair(t, 2<<20, "defaults")
	p.sender.granularity = time.Hour // the file always counts as changing
	for _, c := range []struct {
		limit time.Duration
		want  int
	}{{time.Hour, 0}, {time.Nanosecond, 1}, {time.Nanosecond, 1}, {time.Hour, 0}} {
		watches := 0
		p.sender.minReadTimeToWatch = c.limit
		must(t, p.roundWith(t, func(*diskWatch) { watches++ }, doNothing, func() { p.patch(t, "db", 9, noise(9, rand.Uint64())) }))
		if p.checkMirror(t, nil); watches != c.want {
			t.Errorf("%d watches with a limit of %v", watches, c.limit)
		}
	}
}

// Each of these changes ends with the extent map of the round's start, and has no event after the last live pass.
func TestPauseSeesChangesThatLeaveNoLateEvent(t *testing.T) {
	const off = 1 << 20
	t.Run("a direct write lands after the live passes", func(t *testing.T) {
		p := mirroredBlockPair(t, 4<<20, "defaults")
		must(t, p.roundWith(t, func(*diskWatch) { p.patch(t, "db", off, []byte("queued")) }, doNothing, func() { p.writeBelowTheDevice(t, off) }))
		p.checkMirror(t, nil)
	})
	t.Run("content comes and goes in a hole", func(t *testing.T) {
		p := mirroredBlockPair(t, 4<<20, "defaults")
		p.fallocate(t, punchMode, off, 2*blockSize)
		must(t, p.roundWith(t, func(*diskWatch) { p.patch(t, "db", off, []byte("never flushed")) }, func() { p.fallocate(t, punchMode, off, 2*blockSize) }, doNothing))
		p.checkMirror(t, nil)
	})
	t.Run("a range is inserted and collapsed", func(t *testing.T) {
		p := mirroredBlockPair(t, 4<<20, "defaults")
		must(t, p.roundWith(t, leaveWatchAlone, func() {
			p.fallocate(t, unix.FALLOC_FL_INSERT_RANGE, off, blockSize)
			p.fallocate(t, unix.FALLOC_FL_COLLAPSE_RANGE, off, blockSize)
		}, doNothing))
		p.checkFallback(t, "inserted")
	})
}

func (p *blockPair) checkFallback(t *testing.T, why string) {
	t.Helper()
	p.checkMirror(t, nil)
	if doubt := p.guard.doubt; doubt == nil || !strings.Contains(doubt.Error(), why) {
		t.Errorf("the doubt is %v, want %q", doubt, why)
	}
}

func TestPauseReadsWholeFilesAtAnyDoubt(t *testing.T) {
	p := mirroredBlockPair(t, 4<<20, "defaults")
	var watch *diskWatch
	keepWatch := func(w *diskWatch) { watch = w }
	switchEvents := func(request uint) {
		for _, r := range watch.rings {
			_ = unix.IoctlSetInt(r.fds[0], request, 0)
		}
	}
	write := func() {
		p.patch(t, "db", 2<<20, noise(1<<20, rand.Uint64()))
		flushDirtyPages(int(p.db.Fd()))
	}

	must(t, p.roundWith(t, keepWatch, doNothing, func() { switchEvents(unix.PERF_EVENT_IOC_DISABLE); write() }))
	p.checkFallback(t, "the test write had no event")

	must(t, p.roundWith(t, keepWatch, doNothing, func() {
		switchEvents(unix.PERF_EVENT_IOC_DISABLE)
		write()
		switchEvents(unix.PERF_EVENT_IOC_ENABLE)
	}))
	p.checkFallback(t, "more sectors than the events name")

	must(t, p.roundWith(t, keepWatch, doNothing, func() {
		watch.mu.Lock() // nobody drains the rings
		defer watch.mu.Unlock()
		for i, r := range watch.rings { // small ones fill sooner
			r.close()
			filter := traceFilter{watch.eventID, fmt.Sprintf("dev == %d", kernelDev(watch.disk.whole))}
			watch.rings[i], _ = openTraceRing(i, os.Getpagesize(), filter)
		}
		for range len(watch.rings) * os.Getpagesize() / 64 {
			_ = watch.writeTestBlock()
		}
		write()
	}))
	p.checkFallback(t, errEventsLost.Error())

	switchStatistics := func(value string) { must(t, os.WriteFile(watch.disk.sysfs+"/queue/iostats", []byte(value), 0)) }
	switchStatistics("0")
	err := p.roundWith(t, leaveWatchAlone, doNothing, write)
	switchStatistics("1")
	must(t, err)
	p.checkFallback(t, "keeps no statistics")

	p = mirroredBlockPair(t, 4<<20, "data=journal")
	must(t, p.roundWith(t, leaveWatchAlone, doNothing, write))
	p.checkFallback(t, "data=journal")
}

func TestWatchEndsIfItsFlushesCostMoreThanItSaves(t *testing.T) {
	_, home := ext4Image(t, "64M", 4096, "defaults")
	p := newBlockPair(t, home, 1)
	for flush, wantChange := range map[time.Duration]time.Duration{900 * time.Millisecond: 0, 3 * time.Second: -2700 * time.Millisecond} {
		disk, err := openDiskWatch(t.Context(), home)
		must(t, err)
		s := &scanPass{flushTime: flush, roundSender: &roundSender{
			Sender: p.sender, capture: SnapshotOptions{MaxPause: 2 * time.Second},
			blocks: &blockWatch{diskWatch: disk, passes: watchedLivePasses - 1, wholeReadTime: 300 * time.Millisecond},
		}}
		if change := s.reviewBlockWatch(); change != wantChange || s.blocks.trusted() != (wantChange == 0) {
			t.Errorf("a flush of %v changes the predicted pause by %v; the watch goes on: %v", flush, change, s.blocks.trusted())
		}
		s.stopWatchingBlocks()
	}
}

func TestAuditTurnsOffAWatchThatMissesAWrite(t *testing.T) {
	p := mirroredBlockPair(t, 8<<20, "defaults")
	before := describe(t, p.to)
	touch := func() { p.patch(t, "db", 0, noise(8, rand.Uint64())) }
	touch()
	err := p.roundWith(t, leaveWatchAlone, func() { touch(); p.writeBelowTheDevice(t, 6<<20) }, touch)
	if err == nil || !strings.Contains(err.Error(), errMissedWrite.Error()) || p.guard.MayWatch() {
		t.Fatalf("the round ended with %v, and the watch may run: %v", err, p.guard.MayWatch())
	}
	p.holds(t, before)

	must(t, p.roundWith(t, func(*diskWatch) { t.Error("the watch is on again") }, doNothing, touch))
	p.holds(t, describe(t, p.from))
}

// mixedWriter changes a file in each way that has another path through the kernel.
type mixedWriter struct {
	*blockPair
	direct *os.File
	mapped []byte
	page   []byte // aligned for direct writes
}

const mixedFileSize = 2 << 20

func (w *mixedWriter) writeOnce(rng *rand.Rand) (err error) {
	w.writers.RLock()
	defer w.writers.RUnlock()
	fd, off, n := int(w.db.Fd()), rng.Int64N(mixedFileSize), 1+rng.IntN(9000)
	aligned := off &^ 4095
	switch op := rng.IntN(200); {
	case op < 45:
		_, err = w.db.WriteAt(noise(n, rng.Uint64()), off)
	case op < 55:
		_, err = w.db.WriteAt(noise(n, rng.Uint64()), off)
		_ = unix.Fdatasync(fd) // fails after a direct write has met a dirty page
	case op < 75:
		scribble(w.mapped[off:])
	case op < 90: // the same page again and again
		scribble(w.mapped[3*blockSize:])
	case op < 130:
		copy(w.page, noise(len(w.page), rng.Uint64()))
		_, err = w.direct.WriteAt(w.page, aligned)
	case op < 136:
		err = unix.Fallocate(fd, punchMode, off, int64(n))
	case op < 139:
		err = unix.Fallocate(fd, punchMode, off&^(blockSize-1), blockSize)
	case op < 145:
		err = unix.Fallocate(fd, unix.FALLOC_FL_ZERO_RANGE, off, int64(n))
	case op < 148:
		err = unix.Fallocate(fd, 0, off, 2*blockSize)
	case op < 160:
		err = w.db.Truncate(mixedFileSize - 2*blockSize + rng.Int64N(4*blockSize))
	case op < 168:
		end, _ := w.db.Seek(0, unix.SEEK_END)
		_, err = w.db.WriteAt(noise(n, rng.Uint64()), end)
	case op < 169:
		err = unix.Fallocate(fd, unix.FALLOC_FL_COLLAPSE_RANGE, aligned/2&^4095, 4096)
	case op < 175:
		err = unix.Fadvise(fd, 0, 0, unix.FADV_DONTNEED)
	default: // fills the holes, which the pause would otherwise read in each round
		_, err = w.db.WriteAt(noise(blockSize, rng.Uint64()), off&^(blockSize-1))
	}
	return err
}

func TestWatchedRoundsEqualAFullReadUnderMixedWrites(t *testing.T) {
	if *watchDir != "" {
		checkMixedWrites(t, *watchDir)
		return
	}
	for _, block := range []int{1024, 4096} {
		t.Run(fmt.Sprint(block), func(t *testing.T) {
			t.Parallel()
			_, home := ext4Image(t, "64M", block, "defaults")
			checkMixedWrites(t, home)
		})
	}
}

func checkMixedWrites(t *testing.T, home string) {
	p := newBlockPair(t, home, mixedFileSize)
	p.sender.auditOneIn, p.sender.minEntriesToWatch = auditOneIn, minEntriesToWatch
	w := &mixedWriter{blockPair: p}
	var errs [4]error
	var lasting *diskWatch
	w.direct, errs[0] = os.OpenFile(p.path("db"), os.O_RDWR|unix.O_DIRECT, 0)
	w.mapped, errs[1] = unix.Mmap(int(p.db.Fd()), 0, mixedFileSize+8, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	w.page, errs[2] = unix.Mmap(-1, 0, 8192, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANON)
	lasting, errs[3] = openDiskWatch(t.Context(), home) // closing the last watch of a tracepoint is slow
	must(t, errs[:]...)
	defer func() { lasting.close(); w.direct.Close(); unix.Munmap(w.mapped); unix.Munmap(w.page) }()

	var watched int
	var read, size int64
	var buf []byte
	took := 10 * time.Millisecond
	for round, seed := range tiertest.Seeds(t, *watchRounds) {
		write := func(rng *rand.Rand) {
			if err := w.writeOnce(rng); err != nil {
				t.Error(err)
			}
		}

		// Two writers make about eight changes in a round, so that most blocks stay untouched.
		ctx, stop := context.WithCancel(t.Context())
		var writers sync.WaitGroup
		for n := range uint64(2) {
			rng, gap := rand.New(rand.NewPCG(seed, n)), int64(took/2)
			writers.Go(func() {
				for left := 6; left > 0 && sleep.For(ctx, time.Duration(rng.Int64N(gap))); left-- {
					write(rng)
				}
			})
		}
		rng, begun := rand.New(rand.NewPCG(seed, 2)), time.Now()
		err := p.roundWith(t, func(*diskWatch) { write(rng) }, func() { write(rng) }, func() { write(rng) })
		took = (took + time.Since(begun)) / 2
		stop()
		if writers.Wait(); err != nil {
			t.Fatalf("round %d: %v", round, err)
		}

		buf = p.checkMirror(t, buf)
		if doubt := p.guard.doubt; doubt == nil {
			watched, read, size = watched+1, read+p.readInPause, size+int64(len(p.want))
		} else {
			t.Logf("round %d: %v", round, doubt)
		}
	}
	t.Logf("%d rounds were watched to their end, and their pauses read %d%% of the file", watched, 100*read/max(size, 1))
	_, doubt := lasting.writtenSpans()
	counted, _ := lasting.disk.sectorsWritten()
	lasting.stopDraining()
	t.Logf("the disk wrote %d sectors, and events named %d; doubt: %v", counted-lasting.writtenAtOpen, lasting.sectors, doubt)
	if watched < *watchRounds/2 || read >= size {
		t.Error("too few blocks were left out to show anything")
	}
}
