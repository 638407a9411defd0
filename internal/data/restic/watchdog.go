//go:build linux

package restic

import (
	"context"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

const (
	stallCheckEvery = 20 * time.Second
	// stallChecks is the number of consecutive checks without progress after which restic is stopped. That makes 10 minutes,
	// which gives restic a chance to recover first: version 0.17 retries a stuck request after 5 minutes.
	stallChecks = 30
	// minProgressBytes is how much I/O counts as progress. It is far above what a waiting restic reads and writes meanwhile,
	// for example to renew its lock.
	minProgressBytes = 256 << 10
)

// runWithWatchdog runs a command, and stops it if the storage no longer answers or the run has stalled. restic itself would wait
// for a silent server for many minutes, or for ever.
func (r Repository) runWithWatchdog(ctx context.Context, c command) *Error {
	ctx, stop := context.WithCancelCause(ctx)
	var watcher sync.WaitGroup
	defer watcher.Wait()
	defer stop(nil)
	c.meter = &progressMeter{}
	watcher.Go(func() {
		if err := r.watchForStall(ctx, c); err != nil {
			stop(err)
		}
	})
	return r.exec(ctx, c)
}

// watchForStall returns the reason to stop a run of restic, or nil when ctx ends. After half of the stall timeout without
// progress, restic gets normal priority, so that a busy host does not look like a stall.
func (r Repository) watchForStall(ctx context.Context, c command) *Error {
	m, wait := c.meter, r.wait
	if wait == nil {
		wait = sleep.For
	}

	var last workDone
	for quiet := 0; wait(ctx, stallCheckEvery); {
		r.renewRunRecord(int(m.pid.Load()))
		if now := m.read(); now.hasAdvancedSince(last) {
			if quiet >= stallChecks/2 && !c.urgent {
				m.setPriority(lowestNice, ioprioIdle)
			}
			last, quiet = now, 0
			continue
		}

		switch quiet++; quiet {
		case stallChecks / 2:
			m.setPriority(0, ioprioDefault)
		case stallChecks:
			remedy := "check the storage, the network and this host's disks"
			if c.input != nil {
				remedy = "check the storage and the network, and that the dump's command writes its output in that time"
			}
			return &Error{
				Kind:  KindUnreachable,
				Cause: fmt.Sprintf("restic has made no progress for %.0f minutes", (stallChecks * stallCheckEvery).Minutes()), Remedy: remedy,
			}
		}
		if err := r.probe(ctx, maxRetryWait); err != nil && err.Kind == KindUnreachable && !m.read().hasAdvancedSince(last) {
			return err
		}
	}
	return nil
}

// workDone measures how much a run of restic has done so far.
type workDone struct {
	steps   int64 // lines of output that differ from the one before
	bytes   int64 // bytes that restic has read and written, excluding its standard output
	unknown bool  // the kernel does not count bytes
}

func (w workDone) hasAdvancedSince(last workDone) bool {
	return w.unknown || w.steps != last.steps || max(w.bytes-last.bytes, last.bytes-w.bytes) >= minProgressBytes
}

// progressMeter measures the work of one run of restic. Only one goroutine calls noteLine.
type progressMeter struct {
	pid            atomic.Int64 // restic's pid; 0 while it is not running
	steps, printed atomic.Int64
	lastLine       string
}

// timeFields matches the times in restic's status lines, which change even while restic makes no progress.
var timeFields = lazyregexp.New(`^\[[\d:]+\]|"seconds_\w+":\d+,?`)

// noteLine counts a line of standard output, as progress if it differs from the previous line.
func (m *progressMeter) noteLine(line []byte) {
	m.printed.Add(int64(len(line)) + 1)
	if text := string(timeFields().ReplaceAll(line[:min(len(line), maxLine)], nil)); text != m.lastLine {
		m.lastLine = text
		m.steps.Add(1)
	}
}

// read returns the work done so far. It counts the I/O of restic's whole session, because restic may be a child of a wrapper
// script.
func (m *progressMeter) read() workDone {
	w := workDone{steps: m.steps.Load(), bytes: -m.printed.Load(), unknown: true}
	session := int(m.pid.Load())
	pids, _ := program.Pids() // on an error the byte count stays unknown
	for _, pid := range pids {
		if st, err := program.ReadStat(pid); err != nil || session == 0 || st.Session != session {
			continue
		}
		var read, written int64
		counts, _ := os.ReadFile(fmt.Sprintf("/proc/%d/io", pid))
		if _, err := fmt.Sscanf(string(counts), "rchar: %d\nwchar: %d", &read, &written); err == nil {
			w.bytes, w.unknown = w.bytes+read+written, false
		}
	}
	return w
}

func (m *progressMeter) setPriority(nice int, ioprio uintptr) {
	if pid := m.pid.Load(); pid != 0 {
		setPriority(int(pid), nice, ioprio)
	}
}
