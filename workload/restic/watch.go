//go:build linux

package restic

import (
	"context"
	"fmt"
	"os"
	"regexp"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/pause"
	"github.com/ganglion-mesh/ganglion/workload/program"
)

const (
	lookEvery = 20 * time.Second
	// stallLooks without progress end a run. restic 0.17 repeats a stuck request after 5 minutes.
	stallLooks = 30
	// leastBytes is far above what a waiting restic reads and writes in that time, as for its lock.
	leastBytes = 256 << 10
)

// watched runs a command, and stops it if the storage no longer answers or the run has stalled.
// restic itself waits for a silent server for many minutes, or for ever.
func (r Repository) watched(ctx context.Context, c command) *Error {
	ctx, stop := context.WithCancelCause(ctx)
	var watcher sync.WaitGroup
	defer watcher.Wait()
	defer stop(nil)
	c.meter = &meter{}
	watcher.Go(func() {
		if err := r.watch(ctx, c); err != nil {
			stop(err)
		}
	})
	return r.exec(ctx, c)
}

// watch returns the reason to stop a run, or nil when ctx ends. A run that makes no progress gets
// normal priority for the second half of its time, so a busy host does not look like a stall.
func (r Repository) watch(ctx context.Context, c command) *Error {
	m, wait := c.meter, r.wait
	if wait == nil {
		wait = pause.For
	}
	var last work
	for quiet := 0; wait(ctx, lookEvery); {
		if now := m.read(); now.exceeds(last) {
			if quiet >= stallLooks/2 && !c.urgent {
				m.schedule(lowestNice, ioprioIdle)
			}
			last, quiet = now, 0
			continue
		}
		switch quiet++; quiet {
		case stallLooks / 2:
			m.schedule(0, ioprioDefault)
		case stallLooks:
			remedy := "check the storage, the network and this host's disks"
			if c.input != nil {
				remedy = "check the storage and the network, and that the dump's command writes its output in that time"
			}
			return &Error{Kind: KindUnreachable, Cause: fmt.Sprintf("restic has made no progress for %.0f minutes", (stallLooks * lookEvery).Minutes()), Remedy: remedy}
		}
		if err := r.probe(ctx, laterRetries); err != nil && err.Kind == KindUnreachable && !m.read().exceeds(last) {
			return err
		}
	}
	return nil
}

// work is what a run has done so far.
type work struct {
	steps   int64 // lines of output that differ from the one before
	bytes   int64 // read and written, without that output
	unknown bool  // the kernel does not count bytes
}

func (w work) exceeds(last work) bool {
	return w.unknown || w.steps != last.steps || max(w.bytes-last.bytes, last.bytes-w.bytes) >= leastBytes
}

// meter measures the work of one run. Only one goroutine calls saw.
type meter struct {
	pid            atomic.Int64 // 0: restic does not run
	steps, printed atomic.Int64
	lastLine       string
}

// clocks matches the parts of restic's status that change while it waits.
var clocks = regexp.MustCompile(`^\[[\d:]+\]|"seconds_\w+":\d+,?`)

// saw takes a line of standard output.
func (m *meter) saw(line []byte) {
	m.printed.Add(int64(len(line)) + 1)
	if text := string(clocks.ReplaceAll(line[:min(len(line), maxLine)], nil)); text != m.lastLine {
		m.lastLine = text
		m.steps.Add(1)
	}
}

// read counts the bytes of restic's whole session, because restic may be a child of a script.
func (m *meter) read() work {
	w := work{steps: m.steps.Load(), bytes: -m.printed.Load(), unknown: true}
	session := int(m.pid.Load())
	pids, _ := program.Pids() // then the bytes are unknown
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

func (m *meter) schedule(nice int, ioprio uintptr) {
	if pid := m.pid.Load(); pid != 0 {
		schedule(int(pid), nice, ioprio)
	}
}
