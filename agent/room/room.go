// Package room watches whether the disk of data_dir accepts writes. It reserves space there in spare files, for the writes
// that must succeed even on a full disk.
package room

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

// Change reports that the disk has begun to refuse writes, does so for another reason, or has recovered.
type Change struct {
	Why   string        // why the disk refuses writes; empty: it has recovered
	Free  int64         // bytes that are free
	After time.Duration // how long writes were failing; set only when the disk has recovered
}

// Config configures a Watch. Dir and Changed are required.
type Config struct {
	Dir     string       // directory in which the agent writes; its file system is watched
	Grows   []string     // files below Dir that must be able to grow on a full disk
	Changed func(Change) // called from Run
	Logger  *slog.Logger // default: none
	// Low is called at each check while the disk is low on space, with the number of bytes to free. It must not block.
	Low func(lacks int64)
	// Fault is for tests. It is called in each check, and its error counts as the error of a write.
	Fault func() error

	stat      func(dir string) (diskStats, error) // statfs, except in tests
	testWrite func(dir string) error              // makes a test write in dir; replaced in tests
	probe     func(dir string) error
}

// Watch checks periodically whether one file system accepts writes.
type Watch struct {
	cfg     Config
	refused chan struct{} // cap 1: a write was refused
	why     atomic.Pointer[string]

	// These fields need no lock: only check uses them, and two checks never overlap.
	checks  int
	triedAt time.Time
	wroteAt time.Time // the last test write
	free    int64     // free bytes at the time of the last test write
}

// New returns a Watch, which does nothing before Run.
func New(cfg Config) *Watch {
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	if cfg.stat == nil {
		cfg.stat = statfs
	}
	if cfg.testWrite == nil {
		cfg.testWrite = durable.Try
	}
	if cfg.probe == nil {
		cfg.probe = probeDisk
	}
	w := &Watch{cfg: cfg, refused: make(chan struct{}, 1)}
	w.why.Store(new(string))
	return w
}

// Why returns why the disk refuses writes, or "" if it accepts them.
func (w *Watch) Why() string { return *w.why.Load() }

// Refused schedules a test write if err is a refusal by the disk. It never blocks.
func (w *Watch) Refused(err error) {
	if durable.Refusal(err) == "" {
		return
	}
	select {
	case w.refused <- struct{}{}:
	default:
	}
}

// Run watches the disk until ctx ends. It returns then even if a check is stuck on a hung disk.
func (w *Watch) Run(ctx context.Context) error {
	var since time.Time
	change := func(why string, free int64) {
		before := w.Why()
		if why == before {
			return
		}
		w.why.Store(&why)
		c := Change{Why: why, Free: free}
		if before == "" {
			since = time.Now()
		} else if why == "" {
			c.After = time.Since(since)
		}
		w.cfg.Changed(c)
	}

	looked := make(chan checkResult, 1)
	doubted := true // make a test write in the first check, since the disk's state is unknown
	for free := int64(0); ; {
		go func() { looked <- w.check(doubted) }()
		var found checkResult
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
		if lacks := found.bytesToFree(); lacks > 0 && w.cfg.Low != nil {
			w.cfg.Low(lacks)
		}

		if !sleep.For(ctx, sleep.Tick(checkEvery)) {
			return nil
		}
		select {
		case <-w.refused:
			doubted = true
		default:
			doubted = false
		}
	}
}

// checkResult is the result of one check of the disk.
type checkResult struct {
	diskStats
	why string // why the disk refuses writes
}

// check finds out whether the file system accepts writes. It may block for ever on a hung disk. It makes an actual test
// write only occasionally, unless forceWrite is true.
func (w *Watch) check(doubted bool) checkResult {
	f, err := w.cfg.stat(w.cfg.Dir)
	if err != nil {
		w.cfg.Logger.Warn("look at the disk of data_dir", "dir", w.cfg.Dir, "error", err)
	}
	refused := w.Why() != ""
	why := f.whyUnwritable(refused)
	if w.cfg.Fault != nil {
		why = cmp.Or(durable.Refusal(w.cfg.Fault()), why)
	}

	if w.checks++; w.checks%probeEveryChecks == 0 && durable.Refusal(w.cfg.probe(w.cfg.Dir)) != "" {
		doubted = true
	}
	if why == "" && (doubted || refused || time.Since(w.triedAt) >= testWriteEvery) {
		w.triedAt = time.Now()
		why = w.testWrite(f, doubted || refused)
	}
	return checkResult{f, why}
}

// testWrite tries a real write, and returns why it failed, or "". On an idle disk it mostly skips the write, unless
// forceWrite is true. If there is enough free space, it also sets some aside for use on a full disk.
func (w *Watch) testWrite(f diskStats, doubted bool) string {
	var err error
	if doubted || time.Since(w.wroteAt) >= idleTestEvery || max(f.free-w.free, w.free-f.free) >= idleBytes {
		w.wroteAt, w.free = time.Now(), f.free
		err = w.cfg.testWrite(w.cfg.Dir)
	}
	if errors.Is(err, unix.ENOSPC) && f.files > 0 && f.filesFree == 0 {
		return durable.NoInodes
	}
	if err == nil && f.free >= minFreeForSpares {
		if err := w.reserveSpareSpace(); err != nil {
			w.cfg.Logger.Warn("keep room for a full disk", "dir", w.cfg.Dir, "error", err)
		}
	}
	return durable.Refusal(err)
}

func (w *Watch) reserveSpareSpace() error {
	errs := []error{durable.Provide(w.cfg.Dir), createProbeFile(w.cfg.Dir)}
	for _, path := range w.cfg.Grows {
		errs = append(errs, durable.Reserve(path, growthReserve))
	}
	return errors.Join(errs...)
}
