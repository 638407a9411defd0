// Package room watches whether the disk below data_dir takes writes, and keeps spare
// files there for those that must succeed on a full disk.
package room

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/durable"
	"github.com/ganglion-mesh/ganglion/internal/pause"
)

const (
	lookEvery = 2 * time.Second
	// Each touchLooks-th look touches the disk, and one that lasts for hangSteps of lookEvery finds it
	// hung. A busy disk may need several seconds for a flush.
	touchLooks = 2
	hangSteps  = 9
	// tryEvery is how often a write is tried on a disk that seems well: no figure of the
	// file system shows a quota. A disk whose free space has changed by less than restBytes
	// is idle, and is tried after restFor.
	tryEvery  = time.Minute
	restFor   = time.Hour
	restBytes = 1 << 20
	// sparesFrom is how much must be free for spare files to be made.
	sparesFrom = 32 << 20
	growth     = 4 << 20 // bytes by which each of Config.Grows can grow on a full disk
)

// Change is a change of whether the disk takes writes.
type Change struct {
	Why   string        // why the disk refuses writes; empty: it has recovered
	Free  int64         // bytes that are free
	After time.Duration // on recovery: how long it refused writes
}

// Config of a Watch. Dir and Changed are required.
type Config struct {
	Dir     string       // where the agent writes
	Grows   []string     // files below Dir that must be able to grow on a full disk
	Changed func(Change) // called from Run
	Logger  *slog.Logger // default: none
	// Low is called at each look while the disk has little free space, with the bytes that it lacks. It must not block.
	Low func(lacks int64)
	// Fault is for tests. It is called in each look, and its error counts as that of a write.
	Fault func() error

	look  func(dir string) (figures, error) // statfs, except in tests
	try   func(dir string) error            // a write, except in tests
	touch func(dir string) error
}

// Watch watches one file system.
type Watch struct {
	cfg   Config
	doubt chan struct{} // cap 1: a write was refused
	why   atomic.Pointer[string]

	// These belong to the one look that is under way.
	looks int
	tried time.Time
	wrote time.Time // the last test write
	free  int64     // at that write
}

// New returns a Watch, which does nothing before Run.
func New(cfg Config) *Watch {
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	if cfg.look == nil {
		cfg.look = statfs
	}
	if cfg.try == nil {
		cfg.try = durable.Try
	}
	if cfg.touch == nil {
		cfg.touch = touch
	}
	w := &Watch{cfg: cfg, doubt: make(chan struct{}, 1)}
	w.why.Store(new(string))
	return w
}

// Why returns why the disk takes no writes, empty if it does.
func (w *Watch) Why() string { return *w.why.Load() }

// Refused schedules a test write if err is a refusal by the disk. It never blocks.
func (w *Watch) Refused(err error) {
	if durable.Refusal(err) == "" {
		return
	}
	select {
	case w.doubt <- struct{}{}:
	default:
	}
}

// Run watches until ctx ends. It does not wait for a disk that hangs then.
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

	looked := make(chan finding, 1)
	doubted := true // at the start nothing is known
	for free := int64(0); ; {
		go func() { looked <- w.look(doubted) }()
		var found finding
		for waits, steps := true, 0; waits; {
			select {
			case <-ctx.Done():
				return nil
			case found = <-looked:
				waits = false
			case <-time.After(lookEvery): // steps and not time, so that a pause of the agent is no hung disk
				if steps++; steps == hangSteps {
					change(durable.Hangs, free)
				}
			}
		}
		free = found.free
		change(found.why, free)
		if lacks := found.lacks(); lacks > 0 && w.cfg.Low != nil {
			w.cfg.Low(lacks)
		}

		if !pause.For(ctx, pause.Tick(lookEvery)) {
			return nil
		}
		select {
		case <-w.doubt:
			doubted = true
		default:
			doubted = false
		}
	}
}

// finding is the result of one look.
type finding struct {
	figures
	why string // why the disk refuses writes
}

// look asks the file system, which may take for ever. With doubted it makes a test write.
func (w *Watch) look(doubted bool) finding {
	f, err := w.cfg.look(w.cfg.Dir)
	if err != nil {
		w.cfg.Logger.Warn("look at the disk of data_dir", "dir", w.cfg.Dir, "error", err)
	}
	refused := w.Why() != ""
	why := f.short(refused)
	if w.cfg.Fault != nil {
		why = cmp.Or(durable.Refusal(w.cfg.Fault()), why)
	}

	if w.looks++; w.looks%touchLooks == 0 && durable.Refusal(w.cfg.touch(w.cfg.Dir)) != "" {
		doubted = true
	}
	if why == "" && (doubted || refused || time.Since(w.tried) >= tryEvery) {
		w.tried = time.Now()
		why = w.try(f, doubted || refused)
	}
	return finding{f, why}
}

// try makes a test write, unless the disk is idle and not doubted, and then provides the spare
// files. It returns why the disk refused the write.
func (w *Watch) try(f figures, doubted bool) string {
	var err error
	if doubted || time.Since(w.wrote) >= restFor || max(f.free-w.free, w.free-f.free) >= restBytes {
		w.wrote, w.free = time.Now(), f.free
		err = w.cfg.try(w.cfg.Dir)
	}
	if errors.Is(err, unix.ENOSPC) && f.files > 0 && f.filesFree == 0 {
		return durable.NoInodes
	}
	if err == nil && f.free >= sparesFrom {
		if err := w.provide(); err != nil {
			w.cfg.Logger.Warn("keep room for a full disk", "dir", w.cfg.Dir, "error", err)
		}
	}
	return durable.Refusal(err)
}

func (w *Watch) provide() error {
	errs := []error{durable.Provide(w.cfg.Dir), provideTouched(w.cfg.Dir)}
	for _, path := range w.cfg.Grows {
		errs = append(errs, durable.Reserve(path, growth))
	}
	return errors.Join(errs...)
}
