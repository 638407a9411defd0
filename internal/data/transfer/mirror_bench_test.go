//go:build linux

package transfer

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strconv"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// fill writes a file in which the first n bytes of each MiB are noise, and the rest is a hole.
func (p *pair) fill(b *testing.B, name string, size int64, n int) {
	data := noise(n, 1)
	for off := int64(0); off < size; off += 1 << 20 {
		p.patch(b, name, off, data)
	}
}

// pauseAfter makes the pause cost nothing but a call of f.
func (p *pair) pauseAfter(f func()) {
	p.set(func(c *SnapshotOptions) {
		c.Pause = func(context.Context, time.Duration) (workload.Pause, error) {
			f()
			return workload.Pause{Resume: func() error { return nil }}, nil
		}
	})
}

// BenchmarkMirrorPause compares the pause with the last pass of rsync, for 1 GiB in four files that
// all get scattered writes of pages up to the pause.
func BenchmarkMirrorPause(b *testing.B) {
	if _, err := exec.LookPath("rsync"); err != nil {
		b.Skip("needs rsync")
	}
	p, other, rng := tempPair(b), b.TempDir(), rand.New(rand.NewPCG(1, 1))
	const files, size, page = 4, 256 << 20, 8 << 10
	for i := range files {
		p.fill(b, strconv.Itoa(i), size, 1<<20)
	}
	var writing time.Duration
	write := func() {
		begun := time.Now()
		for range 100 {
			p.patch(b, strconv.Itoa(rng.IntN(files)), rng.Int64N(size/page)*page, noise(page, rng.Uint64()))
		}
		writing = time.Since(begun)
	}
	rsync := func(flags ...string) time.Duration {
		unix.Sync()
		begun := time.Now()
		must(b, run(append(append([]string{"rsync", "-aI", "--inplace"}, flags...), p.from+"/", other)...))
		return time.Since(begun)
	}
	p.pauseAfter(write)
	_, err := p.try()
	must(b, err)
	rsync()
	for b.Loop() {
		var pause, delta, whole []time.Duration
		for range 3 {
			write()
			st, err := p.try()
			must(b, err)
			pause, delta, whole = append(pause, st.Pause-writing), append(delta, rsync("--no-whole-file")), append(whole, rsync())
		}
		median := func(d []time.Duration) float64 { slices.Sort(d); return d[1].Seconds() }
		b.ReportMetric(median(pause), "s-pause")
		b.ReportMetric(median(delta), "s-rsync")
		b.ReportMetric(median(whole), "s-rsync-whole-file")
		b.ReportMetric(median(pause)/median(delta), "pause/rsync")
		if 3*median(pause) > median(delta) {
			b.Errorf("a pause of %v is more than a third of rsync's %v", pause[1], delta[1])
		}
	}
	same(b, p.from, p.to)

	p.pauseAfter(func() {})
	settle(b)
	_, err = p.try() // reads the files of the last pause once more
	read, begun := p.sender.bytesRead.Load(), time.Now()
	st, quiet := p.try()
	must(b, err, quiet)
	b.ReportMetric(time.Since(begun).Seconds(), "s-no-change")
	if read = p.sender.bytesRead.Load() - read; read > 0 && !onTmpfs(b, p.from) || st.Pause > 0 {
		b.Errorf("a round without a change read %d bytes and paused for %v", read, st.Pause)
	}
}

// BenchmarkMirrorMemory measures the heap of home and holder together, with a file of 10 GiB and with
// a million files in one directory.
func BenchmarkMirrorMemory(b *testing.B) {
	b.Run("large", func(b *testing.B) {
		p := tempPair(b)
		p.fill(b, "0", 10<<30, blockSize) // the ledger is as large as without holes
		p.measure(b)
	})
	b.Run("many", func(b *testing.B) {
		p := tempPair(b)
		for i := range 1_000_000 {
			var data []byte
			if i%100 == 0 {
				data = fmt.Append(nil, i)
			}
			must(b, os.WriteFile(p.path(strconv.Itoa(i)), data, 0o644))
		}
		p.measure(b)
	})
}

func (p *pair) measure(b *testing.B) {
	p.pauseAfter(func() {})
	p.set(func(c *SnapshotOptions) { c.MaxPause = time.Hour })
	settle(b)
	runtime.GC()
	stop, peak := make(chan struct{}), make(chan uint64)
	go func() {
		var most uint64
		for ticks := time.Tick(20 * time.Millisecond); ; {
			var m runtime.MemStats
			runtime.ReadMemStats(&m)
			most = max(most, m.HeapInuse)
			select {
			case <-ticks:
			case <-stop:
				peak <- most
				return
			}
		}
	}()
	timed := func(name string) {
		begun := time.Now()
		st, err := p.try()
		if err != nil {
			b.Error(err)
		}
		b.Logf("%s: %v, paused for %v, %d bytes sent", name, time.Since(begun), st.Pause, st.Received)
	}
	for b.Loop() {
		timed("first round")
		timed("no change")
		p.patch(b, "0", 0, []byte("changed"))
		timed("one write")
		if err := os.RemoveAll(p.sender.cfg.Work); err != nil {
			b.Error(err)
		}
		timed("new home")
	}
	close(stop)
	heap := <-peak >> 20
	if b.ReportMetric(float64(heap), "MB-heap"); heap > 100 {
		b.Errorf("the heap took %d MB", heap)
	}
}
