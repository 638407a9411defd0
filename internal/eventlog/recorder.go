package eventlog

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/eventlog/subjects"
)

const (
	// DefaultMaxBytes is the ring's size where RecorderConfig leaves it out:
	// some hundred thousand events.
	DefaultMaxBytes = 64 << 20
	// MinMaxBytes is the smallest ring: eight segments that each hold a record
	// of any size.
	MinMaxBytes = segmentCount * 2 * maxRecord

	// syncDelay is the time from the first unsynced event to its fsync. Events are promised to be durable within 100 ms, so
	// the disk has 60 ms left.
	syncDelay = 40 * time.Millisecond
)

// ErrInvalid is returned for an invalid draft. Retrying cannot help.
var ErrInvalid = errors.New("the event is not valid")

// ErrClosed is returned by a recorder that has been closed.
var ErrClosed = errors.New("recorder is closed")

// RecorderConfig says where and how much a Recorder keeps.
type RecorderConfig struct {
	Dir      string       // directory of the ring; made with 0700 if missing; one process at a time
	Host     string       // name of this host, the source of its events
	MaxBytes int64        // size of the ring on disk; 0 means DefaultMaxBytes
	Logger   *slog.Logger // nil discards
}

func (c *RecorderConfig) validate() error {
	if c.MaxBytes == 0 {
		c.MaxBytes = DefaultMaxBytes
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	switch {
	case c.Dir == "":
		return errors.New("open recorder: Dir is empty; name a directory")
	case !subjects.ValidName(c.Host):
		return fmt.Errorf("open recorder: host name %q is not valid", c.Host)
	case c.MaxBytes < MinMaxBytes:
		return fmt.Errorf("open recorder: MaxBytes %d is below %d", c.MaxBytes, MinMaxBytes)
	}
	return nil
}

// Recorder keeps the events of one host in a ring on its disk. All methods may
// be called from any goroutine. Readers never hold up Append.
type Recorder struct {
	host  string
	log   *slog.Logger
	dir   string
	kinds map[string]events.Kind
	ring  *segmentRing
	lock  *os.File

	mu      sync.Mutex // serializes Append; held for the duration of one write
	last    uint64     // seq of the last event
	dropped uint64     // events that could not be recorded since the last recorded one
	ids     eventIDSource
	buf     []byte // one event's JSON, reused
	closed  bool

	syncMu   sync.Mutex // one fsync at a time
	dirty    chan struct{}
	appended waitableCounter // seq of the last appended event; readers wait for it to rise
	synced   waitableCounter // seq up to which all events are fsynced
}

// OpenRecorder opens or creates the on-disk ring buffer in cfg.Dir, and continues its sequence numbers. It skips damaged
// bytes. It fails if another process has the ring open.
func OpenRecorder(cfg RecorderConfig) (*Recorder, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	if err := os.MkdirAll(cfg.Dir, 0o700); err != nil {
		return nil, fmt.Errorf("open recorder: %w", err)
	}

	lock, err := lockDir(cfg.Dir)
	if err != nil {
		return nil, fmt.Errorf("open recorder in %s: %w", cfg.Dir, err)
	}
	ring, t, err := openRing(cfg.Dir, cfg.MaxBytes, cfg.Logger)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("open recorder in %s: %w", cfg.Dir, err), lock.Close())
	}

	r := &Recorder{
		host: cfg.Host, log: cfg.Logger, dir: cfg.Dir, kinds: kindsByType(), ring: ring, lock: lock,
		last: t.seq, dirty: make(chan struct{}, 1),
	}
	if published := readPublishCursor(cfg.Dir); published > r.last {
		// The end of the event log is missing, but those events were already published. Skip their sequence numbers, so that
		// subscribers never see one twice.
		r.log.Error("events: the end of the ring is lost", "recorded", r.last, "published", published)
		r.dropped = published - r.last
		r.last = published
	}

	r.ids.resume(t)
	r.appended.raise(r.last)
	r.markDirty() // the writes of a killed process may not be fsynced yet
	return r, nil
}

// lockDir takes an exclusive lock on the ring's directory. The kernel releases the lock when the process exits.
func lockDir(dir string) (*os.File, error) {
	f, err := os.OpenFile(filepath.Join(dir, "lock"), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, err
	}
	if err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		return nil, errors.Join(fmt.Errorf("lock the directory: %w; is another agent running on this data_dir?", err), f.Close())
	}
	return f, nil
}

// Append records an event with one write, wakes the readers, and returns the completed event. After a nil error the event
// survives a kill -9 of this process; Run makes it survive a power loss within 100 ms. On an error nothing was recorded and
// no seq was used up; the next recorded event counts the loss in Dropped. Append blocks only for that one write.
func (r *Recorder) Append(d Draft) (events.Event, error) {
	e, err := r.AppendQuietly(d)
	r.Announce()
	return e, err
}

// AppendQuietly is Append, but it wakes neither readers nor the fsync until Announce is
// called. It is for callers that must act on the event first.
func (r *Recorder) AppendQuietly(d Draft) (events.Event, error) {
	d, data, err := d.validateAndEncode(r.kinds)
	if err != nil {
		return events.Event{}, fmt.Errorf("record event %s: %w: %w", d.Type, ErrInvalid, err)
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closed {
		return events.Event{}, fmt.Errorf("record event %s: %w", d.Type, ErrClosed)
	}

	now := time.Now()
	id := d.ID
	if id == "" {
		id = r.ids.next(now)
	}
	e := events.Event{
		SpecVersion: events.SpecVersion, ID: id, Source: events.SourcePrefix + r.host,
		Type: events.TypePrefix + d.Type, Subject: d.Subject, Time: now.Round(0).UTC(),
		DataContentType: "application/json", CauseID: d.CauseID, Revision: d.Revision,
		Seq: r.last + 1, Dropped: r.dropped, Chain: d.Chain, Data: data,
	}

	r.buf = appendJSON(&e, r.buf[:0])
	if err := r.ring.append(e.Seq, now.UnixNano(), r.buf); err != nil {
		r.dropped++
		return events.Event{}, fmt.Errorf("record event %s: %w; it is lost, and counted in the next one", d.Type, err)
	}
	r.last, r.dropped = e.Seq, 0
	return e, nil
}

// Announce wakes the readers and schedules an fsync for all events appended so far.
func (r *Recorder) Announce() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closed || r.last == r.appended.value() {
		return
	}
	r.appended.raise(r.last) // before markDirty, so that the fsync that it triggers covers the event
	r.markDirty()
}

// First is the smallest seq that may still be in the ring; 0 if it is empty.
func (r *Recorder) First() uint64 { return r.ring.firstSeq() }

// Last is the seq of the newest event; 0 before the first.
func (r *Recorder) Last() uint64 { return r.appended.value() }

// Changed returns a channel that is closed once another event has been appended. Call it before reading, so that no event is
// missed.
func (r *Recorder) Changed() <-chan struct{} { return r.appended.notifyWhenAbove(r.Last()) }

// Read calls fn for each event with seq >= from, in order. It stops when fn returns false, or after the event that was
// newest when Read was called. Evicted or damaged events are skipped, which shows as a gap in Seq. fn may be slow, and may
// call the recorder.
func (r *Recorder) Read(from uint64, fn func(events.Event) bool) error {
	return r.ReadSelected(from, Selection{}, fn)
}

// ReadSelected is like Read, but passes only the selected events, and skips the others without parsing them.
func (r *Recorder) ReadSelected(from uint64, selection Selection, fn func(events.Event) bool) error {
	_, err := r.read(from, selection, fn)
	return err
}

// read is ReadSelected. It also returns the seq after the last record that it has looked at.
func (r *Recorder) read(from uint64, selection Selection, fn func(events.Event) bool) (next uint64, err error) {
	next = from
	err = r.ring.read(from, func(rec ringRecord) bool {
		next = rec.seq + 1
		if !selection.MayMatch(rec.payload) {
			return true
		}
		e, ok := r.parseRecord(rec)
		return !ok || !selection.Match(e) || fn(e)
	})
	if err != nil {
		return next, fmt.Errorf("read events from %d: %w", from, err)
	}
	return next, nil
}

func (r *Recorder) parseRecord(rec ringRecord) (events.Event, bool) {
	e, err := events.Parse(rec.payload)
	if err != nil || e.Seq != rec.seq {
		r.log.Warn("events: a record is not a valid event", "seq", rec.seq, "err", err)
		return e, false
	}
	return e, true
}

// Follow is like Read, but waits for further events. It returns nil when fn returns false, and ctx's error when ctx ends.
func (r *Recorder) Follow(ctx context.Context, from uint64, fn func(events.Event) bool) error {
	return r.FollowSelected(ctx, from, Selection{}, fn)
}

// FollowSelected is like Follow, but passes only the selected events.
func (r *Recorder) FollowSelected(ctx context.Context, from uint64, selection Selection, fn func(events.Event) bool) (err error) {
	more := true
	for more {
		// Note the newest seq before reading, and afterwards wait for a higher one. Waiting for the next unread seq would
		// spin if that record is damaged.
		seen := r.Last()
		from, err = r.read(from, selection, func(e events.Event) bool {
			more = fn(e)
			return more && ctx.Err() == nil
		})
		if err != nil || !more {
			return err
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-r.appended.notifyWhenAbove(max(seen, from-1)):
		}
	}
	return nil
}

// Since returns the seq of the first event recorded at or after t by the host's wall clock, or the next unused seq if there
// is none. The result may be wrong if the clock was set back; filter by Event.Time where that matters.
func (r *Recorder) Since(t time.Time) (uint64, error) {
	seq, err := r.ring.firstSeqSince(t.UnixNano(), r.Last()+1)
	if err != nil {
		return 0, fmt.Errorf("find events since %s: %w", t.Format(time.RFC3339), err)
	}
	return seq, nil
}

// Close ends the recorder after a last fsync. Run must have returned.
func (r *Recorder) Close() error {
	r.mu.Lock()
	if r.closed {
		r.mu.Unlock()
		return nil
	}
	r.closed = true
	r.mu.Unlock()
	r.syncMu.Lock()
	defer r.syncMu.Unlock()
	return errors.Join(r.ring.close(), r.lock.Close())
}
