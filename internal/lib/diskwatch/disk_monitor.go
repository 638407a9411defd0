// Package diskwatch watches whether the disk of data_dir accepts writes. It reserves space there in spare files, for the writes
// that must succeed even on a full disk.
package diskwatch

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

const (
	checkEvery = 2 * time.Second
	// Every second check also probes the device itself. The disk counts as hung if a check has not returned after nine check
	// intervals. That limit is generous, because a busy disk may need several seconds for a flush.
	probeEveryChecks = 2
	hangSteps        = 9
	// testWriteEvery is how often a test write is made on a disk that seems healthy, because statfs does not show an
	// exceeded quota. A disk whose free space has changed by less than idleBytes is idle, and is tested only after
	// idleTestEvery.
	testWriteEvery = time.Minute
	idleTestEvery  = time.Hour
	idleBytes      = 1 << 20
	// minFreeForSpares is how many bytes must be free before the agent sets space aside for use on a full disk.
	minFreeForSpares = 32 << 20
	growthReserve    = 4 << 20 // bytes preallocated for each file that must stay writable on a full disk
)

// DiskStateChange reports that the disk has begun to refuse writes, does so for another reason, or has recovered.
type DiskStateChange struct {
	Why   string        // why the disk refuses writes; empty: it has recovered
	Free  int64         // bytes that are free
	After time.Duration // how long writes were failing; set only when the disk has recovered
}

// Config configures a DiskMonitor. Dir and Changed are required.
type Config struct {
	Dir     string                // directory in which the agent writes; its file system is watched
	Grows   []string              // files below Dir that must be able to grow on a full disk
	Changed func(DiskStateChange) // called from Run
	Logger  *slog.Logger          // default: none
	// Low is called at each check while the disk is low on space, with the number of bytes to free. It must not block.
	Low func(lacks int64)
	// Fault is for tests. It is called in each check, and its error counts as the error of a write.
	Fault func() error

	stat      func(dir string) (diskStats, error) // statfs, except in tests
	testWrite func(dir string) error              // makes a test write in dir; replaced in tests
	probe     func(dir string) error
}

// DiskMonitor checks periodically whether one file system accepts writes.
type DiskMonitor struct {
	cfg     Config
	refused chan struct{} // cap 1: a write was refused
	why     atomic.Pointer[string]

	// These fields need no lock: only check uses them, and two checks never overlap.
	checks  int
	triedAt time.Time
	wroteAt time.Time // the last test write
	free    int64     // free bytes at the time of the last test write
}

// New returns a DiskMonitor, which does nothing before Run.
func New(cfg Config) *DiskMonitor {
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	if cfg.stat == nil {
		cfg.stat = statfs
	}
	if cfg.testWrite == nil {
		cfg.testWrite = durable.CheckWritable
	}
	if cfg.probe == nil {
		cfg.probe = probeDisk
	}
	w := &DiskMonitor{cfg: cfg, refused: make(chan struct{}, 1)}
	w.why.Store(new(string))
	return w
}

// WhyUnwritable returns why the disk refuses writes, or "" if it accepts them.
func (m *DiskMonitor) WhyUnwritable() string { return *m.why.Load() }

// ReportWriteError schedules a test write if err is a refusal by the disk. It never blocks.
func (m *DiskMonitor) ReportWriteError(err error) {
	if durable.WriteFailureReason(err) == "" {
		return
	}
	select {
	case m.refused <- struct{}{}:
	default:
	}
}

// Run watches the disk until ctx ends. It returns then even if a check is stuck on a hung disk.
func (m *DiskMonitor) Run(ctx context.Context) error {
	var since time.Time
	change := func(why string, free int64) {
		before := m.WhyUnwritable()
		if why == before {
			return
		}
		m.why.Store(&why)
		c := DiskStateChange{Why: why, Free: free}
		if before == "" {
			since = time.Now()
		} else if why == "" {
			c.After = time.Since(since)
		}
		m.cfg.Changed(c)
	}

	looked := make(chan diskCheckResult, 1)
	forceWrite := true // make a test write in the first check, since the disk's state is unknown
	for free := int64(0); ; {
		go func() { looked <- m.checkWritable(forceWrite) }()
		var found diskCheckResult
		for waits, steps := true, 0; waits; {
			select {
			case <-ctx.Done():
				return nil
			case found = <-looked:
				waits = false
			// Count timer expirations rather than elapsed time. If the agent was suspended for a while, that counts only
			// once and does not look like a hung disk.
			case <-time.After(checkEvery):
				if steps++; steps == hangSteps {
					change(durable.Hangs, free)
				}
			}
		}
		free = found.free
		change(found.why, free)
		if lacks := found.bytesToFree(); lacks > 0 && m.cfg.Low != nil {
			m.cfg.Low(lacks)
		}

		if !sleep.For(ctx, sleep.UntilNextTick(checkEvery)) {
			return nil
		}
		select {
		case <-m.refused:
			forceWrite = true
		default:
			forceWrite = false
		}
	}
}

// diskCheckResult is the result of one check of the disk.
type diskCheckResult struct {
	diskStats
	why string // why the disk refuses writes
}

// checkWritable finds out whether the file system accepts writes. It may block for ever on a hung disk. It makes an actual test
// write only occasionally, unless forceWrite is true.
func (m *DiskMonitor) checkWritable(forceWrite bool) diskCheckResult {
	f, err := m.cfg.stat(m.cfg.Dir)
	if err != nil {
		m.cfg.Logger.Warn("look at the disk of data_dir", "dir", m.cfg.Dir, "error", err)
	}
	refused := m.WhyUnwritable() != ""
	why := f.whyUnwritable(refused)
	if m.cfg.Fault != nil {
		why = cmp.Or(durable.WriteFailureReason(m.cfg.Fault()), why)
	}

	if m.checks++; m.checks%probeEveryChecks == 0 && durable.WriteFailureReason(m.cfg.probe(m.cfg.Dir)) != "" {
		forceWrite = true
	}
	if why == "" && (forceWrite || refused || time.Since(m.triedAt) >= testWriteEvery) {
		m.triedAt = time.Now()
		why = m.whyTestWriteFails(f, forceWrite || refused)
	}
	return diskCheckResult{f, why}
}

// whyTestWriteFails tries a real write, and returns why it failed, or "". On an idle disk it mostly skips the write, unless
// forceWrite is true. If there is enough free space, it also sets some aside for use on a full disk.
func (m *DiskMonitor) whyTestWriteFails(stats diskStats, forceWrite bool) string {
	var err error
	if forceWrite || time.Since(m.wroteAt) >= idleTestEvery || max(stats.free-m.free, m.free-stats.free) >= idleBytes {
		m.wroteAt, m.free = time.Now(), stats.free
		err = m.cfg.testWrite(m.cfg.Dir)
	}
	if errors.Is(err, unix.ENOSPC) && stats.files > 0 && stats.filesFree == 0 {
		return durable.NoInodes
	}
	if err == nil && stats.free >= minFreeForSpares {
		if err := m.reserveSpareSpace(); err != nil {
			m.cfg.Logger.Warn("keep room for a full disk", "dir", m.cfg.Dir, "error", err)
		}
	}
	return durable.WriteFailureReason(err)
}

func (m *DiskMonitor) reserveSpareSpace() error {
	errs := []error{durable.ReserveDiskSpace(m.cfg.Dir), createProbeFile(m.cfg.Dir)}
	for _, path := range m.cfg.Grows {
		errs = append(errs, durable.Preallocate(path, growthReserve))
	}
	return errors.Join(errs...)
}
