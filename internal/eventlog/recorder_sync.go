package eventlog

import (
	"bufio"
	"context"
	"crypto/rand"
	"fmt"
	"sync"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

// Run fsyncs each appended event within 100 ms, and once more when ctx ends. It sleeps
// while nothing is appended. It always returns nil: a failing disk must not end the agent.
func (r *Recorder) Run(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			r.syncAndLogError()
			return nil
		case <-r.dirty:
		}
		// Events come in bursts (exited, fired, restarted). Wait, so that the fsync does not
		// delay the burst's later writes.
		sleep.For(ctx, syncDelay)
		r.syncAndLogError()
	}
}

func (r *Recorder) syncAndLogError() {
	if err := r.Sync(); err != nil {
		r.log.Error("events: fsync failed; recent events may not survive a power loss", "dir", r.dir, "err", err)
	}
}

// Sync returns once every event appended before the call is on disk. Call it before an
// action that must be on record first. After an error the records may not be durable. They
// are not synced again, because a second fsync would falsely succeed; further events go to
// a new file.
func (r *Recorder) Sync() error {
	r.syncMu.Lock()
	defer r.syncMu.Unlock()
	upTo := r.Last()
	err := r.ring.sync()
	// Count the events as synced even after a failure. Otherwise the publisher would wait for them for ever.
	r.synced.raise(upTo)
	if err != nil {
		return fmt.Errorf("fsync events: %w", err)
	}
	return nil
}

func (r *Recorder) markDirty() {
	select {
	case r.dirty <- struct{}{}:
	default:
	}
}

// waitableCounter is a counter that only rises, and that goroutines can wait on. The zero value is at level 0.
type waitableCounter struct {
	mu      sync.Mutex
	current uint64
	raised  chan struct{} // closed at the next rise; nil while nobody waits
}

func (w *waitableCounter) raise(to uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if to <= w.current {
		return
	}
	w.current = to
	if w.raised != nil {
		close(w.raised)
		w.raised = nil
	}
}

func (w *waitableCounter) value() uint64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.current
}

// notifyWhenAbove returns a channel that is closed once the counter exceeds n. The channel may also be closed early, by a rise that
// does not exceed n.
func (w *waitableCounter) notifyWhenAbove(n uint64) <-chan struct{} {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.current > n {
		c := make(chan struct{})
		close(c)
		return c
	}
	if w.raised == nil {
		w.raised = make(chan struct{})
	}
	return w.raised
}

// eventIDSource generates ULIDs that increase with each call, even if the wall clock goes back.
type eventIDSource struct {
	ms      uint64
	entropy *ulid.MonotonicEntropy
}

// resume continues after the last record, so that ids rise across restarts.
func (s *eventIDSource) resume(t lastRecord) {
	s.entropy = ulid.Monotonic(bufio.NewReaderSize(rand.Reader, 256), 0)
	if t.payload == nil {
		return
	}
	if e, err := events.Parse(t.payload); err == nil {
		if id, err := ulid.ParseStrict(e.ID); err == nil && id.Time() < ulid.MaxTime() {
			s.ms = max(id.Time(), uint64(max(0, e.Time.UnixMilli()))) + 1
		}
	}
}

// next returns a new id for an event that is recorded at now.
func (s *eventIDSource) next(now time.Time) string {
	s.ms = max(s.ms, uint64(max(0, now.UnixMilli())))
	id, err := ulid.New(s.ms, s.entropy)
	if err != nil { // the ULID's counter has overflowed within this millisecond, so use the next one
		s.ms++
		id = ulid.MustNew(min(s.ms, ulid.MaxTime()), rand.Reader)
	}
	return id.String()
}
