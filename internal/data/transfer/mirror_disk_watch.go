//go:build linux

package transfer

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

// diskWatch records which sectors of an ext4 file system are written, from the tracepoint of the block layer. After its first
// doubt it gives no more answers.
type diskWatch struct {
	disk          ext4Disk
	eventID       int // of the writes
	sectorAt      int // offsets of an event's fields
	countAt       int
	onlineCPUs    string
	writtenAtOpen int64    // the device's own count of sectors
	testFile      *os.File // gets the test writes
	stopDraining  func()

	mu       sync.Mutex
	rings    []*traceRing
	doubt    error
	written  spans  // in bytes from the start of the file system
	recent   []span // not yet merged into written
	sectors  int64  // in the events since writtenAtOpen was read
	testSpan span   // where the test write is expected; empty once it was seen
}

const (
	maxWrittenSpans = 1 << 19
	// idleTimeout is how long a new watch waits for an instant without writes.
	idleTimeout    = 2 * time.Second
	onlineCPUsFile = "/sys/devices/system/cpu/online"
)

// openDiskWatch starts to watch the file system of the directory work, in which it makes test writes. Each write that reaches
// the disk after the call has an event.
func openDiskWatch(ctx context.Context, work string) (_ *diskWatch, err error) {
	if !durable.IsLinuxAtLeast(5, 8) {
		return nil, errors.New("the kernel is older than Linux 5.8, and hides DAX")
	}
	w := &diskWatch{stopDraining: func() {}}
	if w.testFile, err = createUnlinkedTempFile(work); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			w.close()
		}
	}()
	if w.disk, err = findExt4Disk(w.testFile); err != nil {
		return nil, err
	}
	if err := w.writeTestBlock(); err != nil { // the block needs a place on the disk
		return nil, err
	}
	if err := w.openRings(); err != nil {
		return nil, err
	}

	draining, stop := context.WithCancel(ctx)
	var drainer sync.WaitGroup
	drainer.Go(func() {
		for sleep.For(draining, drainEvery) && w.drain() == nil {
		}
	})
	w.stopDraining = func() { stop(); drainer.Wait() }

	if err := w.awaitEarlierWrites(ctx); err != nil {
		return nil, err
	}
	if err := w.proveByTestWrite(); err != nil {
		return nil, err
	}
	return w, nil
}

func (w *diskWatch) openRings() error {
	writes, errWrites := readTracepoint("block/block_bio_queue")
	inserts, errInserts := readTracepoint("ext4/ext4_insert_range")
	if err := cmp.Or(errWrites, errInserts); err != nil {
		return err
	}
	var errs [5]error
	var insertID int
	var online []byte
	w.eventID, errs[0] = writes.id()
	w.sectorAt, errs[1] = writes.offset("sector", 8)
	w.countAt, errs[2] = writes.offset("nr_sector", 4)
	insertID, errs[3] = inserts.id()
	online, errs[4] = os.ReadFile(onlineCPUsFile)
	if err := cmp.Or(errs[:]...); err != nil {
		return err
	}
	w.onlineCPUs = string(online)

	// Each request but reads and discards counts as a write, because kernels differ in their name for "write zeros".
	filters := []traceFilter{
		{w.eventID, fmt.Sprintf(`dev == %d && sector >= %d && sector < %d && nr_sector > 0 && !(rwbs ~ "R*") && !(rwbs ~ "D*")`,
			kernelDev(w.disk.whole), w.disk.sectors.start, w.disk.sectors.end)},
		{insertID, fmt.Sprintf("dev == %d", kernelDev(w.disk.dev))},
	}
	cpus, _ := filepath.Glob("/sys/devices/system/cpu/cpu[0-9]*") // the pattern is valid
	for _, dir := range cpus {
		cpu, err := strconv.Atoi(strings.TrimPrefix(filepath.Base(dir), "cpu"))
		if err != nil {
			return err
		}
		if ring, err := openTraceRing(cpu, traceRingSize(len(cpus)), filters...); err == nil {
			w.rings = append(w.rings, ring)
		} else if !errors.Is(err, unix.ENODEV) { // the CPU is offline
			return err
		}
	}
	return nil
}

// awaitEarlierWrites waits for an instant in which the disk has no write under way. A direct write that was queued before the
// watch began has no event, so it must have ended before its block is read. The counts of sectors begin at that instant, so
// they show a write that was queued but had not reached the device.
func (w *diskWatch) awaitEarlierWrites(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, idleTimeout)
	defer cancel()
	for {
		w.restartCount()
		inFlight, errFlight := w.disk.writesInFlight()
		counted, errCount := w.disk.sectorsWritten()
		if err := cmp.Or(errFlight, errCount); err != nil {
			return err
		}
		if queued := w.restartCount(); inFlight == 0 && queued == 0 {
			w.writtenAtOpen = counted
			return nil
		}
		if !sleep.For(ctx, time.Millisecond) {
			return errors.New("the disk is never without writes")
		}
	}
}

// restartCount returns the sectors of all events since its last call.
func (w *diskWatch) restartCount() (sectors int64) {
	_ = w.drain() // the doubt is stored
	w.mu.Lock()
	defer w.mu.Unlock()
	sectors, w.sectors = w.sectors, 0
	return sectors
}

func (w *diskWatch) close() {
	w.stopDraining()
	for _, r := range w.rings {
		r.close()
	}
	w.testFile.Close()
}

// distrust records a doubt, if err is one, and returns the first doubt.
func (w *diskWatch) distrust(err error) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.doubt = cmp.Or(w.doubt, err)
	return w.doubt
}

// drain reads all events that the kernel has recorded before the call, and returns the first doubt.
func (w *diskWatch) drain() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, r := range w.rings {
		if w.doubt == nil {
			w.doubt = r.drain(w.recordEvent)
		}
	}
	return w.doubt
}

func (w *diskWatch) recordEvent(event []byte) error {
	// An inserted range that is collapsed again restores the extent map. A pass may have read shifted content in between.
	if len(event) < max(w.sectorAt+8, w.countAt+4) || int(binary.NativeEndian.Uint16(event)) != w.eventID {
		return errors.New("a range was inserted into a file")
	}
	first := int64(binary.NativeEndian.Uint64(event[w.sectorAt:])) - w.disk.sectors.start
	count := int64(binary.NativeEndian.Uint32(event[w.countAt:]))
	s := span{first * sectorSize, (first + count) * sectorSize}
	if s.start <= w.testSpan.start && w.testSpan.end <= s.end {
		w.testSpan = span{}
	}

	w.sectors += count
	if w.recent = append(w.recent, s); len(w.recent) >= maxWrittenSpans/8 {
		w.mergeRecent()
	}
	if len(w.written) > maxWrittenSpans {
		return errors.New("too many places of the disk were written")
	}
	return nil
}

func (w *diskWatch) mergeRecent() { w.written, w.recent = w.written.union(w.recent), w.recent[:0] }

func (w *diskWatch) writeTestBlock() error {
	_, err := w.testFile.WriteAt(make([]byte, sectorSize), 0)
	if err == nil && !flushDirtyPages(int(w.testFile.Fd())) {
		err = errors.New("the test write cannot be flushed")
	}
	return err
}

// writeCountedTestBlock also requires that the disk counts the write. Without statistics, a disk seems idle, and lost events
// do not show.
func (w *diskWatch) writeCountedTestBlock() error {
	before, errBefore := w.disk.sectorsWritten()
	errWrite := w.writeTestBlock()
	after, errAfter := w.disk.sectorsWritten()
	if err := cmp.Or(errBefore, errWrite, errAfter); err != nil || after > before {
		return err
	}
	return errors.New("the disk keeps no statistics")
}

// proveByTestWrite writes to a file, and requires an event for the sector that the file's extent map names. It returns the
// first doubt.
func (w *diskWatch) proveByTestWrite() error {
	m, err := w.disk.extentMapOf(w.testFile)
	if err == nil && len(m.written) == 0 {
		err = errors.New("the test write has no place on the disk")
	}
	if err := w.distrust(cmp.Or(err, w.drain())); err != nil {
		return err
	}

	w.mu.Lock()
	w.testSpan = span{m.written[0].shift, m.written[0].shift + sectorSize}
	w.mu.Unlock()
	err = cmp.Or(w.writeCountedTestBlock(), w.drain())
	w.mu.Lock()
	if err == nil && w.testSpan != (span{}) {
		err = errors.New("the test write had no event")
	}
	w.mu.Unlock()
	return w.distrust(err)
}

// writtenSpans returns the places of all writes that were queued since the watch began, or the first doubt.
func (w *diskWatch) writtenSpans() (spans, error) {
	// A write has its event before the device counts it. So the count shows events that vanished without notice, as they do
	// while another tracer's BPF program rejects them.
	counted, errCount := w.disk.sectorsWritten()
	online, errCPUs := os.ReadFile(onlineCPUsFile)
	err := cmp.Or(errCount, errCPUs, w.drain())

	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case err != nil:
		w.doubt = cmp.Or(w.doubt, err)
	case string(online) != w.onlineCPUs:
		w.doubt = errors.New("the CPUs have changed")
	case counted-w.writtenAtOpen > w.sectors:
		w.doubt = errors.New("the disk has written more sectors than the events name")
	}
	w.mergeRecent()
	return w.written, w.doubt
}
