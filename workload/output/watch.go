package output

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/inotify"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

// eventBatchDelay is how long inotify events are left to accumulate before they are processed. Batching limits how often the
// agent stats the log files. The queued events still show the order of the writes to stdout and stderr.
const eventBatchDelay = 5 * time.Millisecond

// maxEventsPerBatch limits the inotify events that are processed at once.
const maxEventsPerBatch = 1 << 14

// A copy that writes very much output loses its inotify watch for a while. That happens if one check finds more than
// floodBytes of new output. It also happens if maxBusyChecks checks in a row each find at least busyBytes. The second rule
// amounts to about 6 MB/s for 100 ms.
const (
	floodBytes    = 256 << 10
	busyBytes     = 32 << 10
	maxBusyChecks = 20
)

// watcher learns from inotify which streams are written, in which order. A watch
// costs the copy a fraction of a microsecond per write, so a copy that writes very
// much is not watched.
type watcher struct {
	ino *inotify.Watcher

	mu sync.Mutex // held while events are processed; taken before ledgerSet.mu
	// For each copy, the sequence of writes that are not indexed yet: 0 for stdout, 1 for stderr.
	turns map[*ledger][]int
}

// watchedStream identifies the stream of a copy that an inotify watch belongs to.
type watchedStream struct {
	*ledger
	stream int
}

func newWatcher() (*watcher, error) {
	ino, err := inotify.New()
	if err != nil {
		return nil, err
	}
	return &watcher{ino: ino, turns: map[*ledger][]int{}}, nil
}

func (w *watcher) close() { w.ino.Close() }

// addWatches watches both streams of a copy, if they exist. It is called with mu
// held.
func (s *ledgerSet) addWatches(l *ledger) {
	if s.watcher == nil || l.watched {
		return
	}
	for i, st := range l.streams {
		wd, err := s.watcher.ino.Add(st.writePath(), unix.IN_MODIFY|unix.IN_DONT_FOLLOW)
		if err != nil {
			s.dropWatches(l, i)
			return
		}
		l.watches[i] = wd
		s.writers[wd] = watchedStream{l, i}
	}
	l.watched = true
}

// dropWatches ends the first n watches of a copy. It is called with mu held.
func (s *ledgerSet) dropWatches(l *ledger, n int) {
	for _, wd := range l.watches[:n] {
		s.watcher.ino.Remove(wd)
		delete(s.writers, wd)
	}
	l.watched, l.busyChecks = false, 0
}

// watch records the order in which copies write, until ctx ends.
func (s *ledgerSet) watch(ctx context.Context) {
	stop := context.AfterFunc(ctx, s.watcher.close)
	defer stop()
	for s.watcher.ino.Wait() == nil && sleep.For(ctx, eventBatchDelay) {
		s.drainEvents()
	}
}

// drainEvents processes the queued inotify events, and updates the output index of each copy that has written. Indexes
// passed as arguments are updated even without an event. A watched copy's index must be updated only here, because only the
// events show how its stdout and stderr writes interleave.
func (s *ledgerSet) drainEvents(also ...*ledger) {
	w := s.watcher
	if w == nil {
		for _, l := range also {
			l.update()
		}
		return
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	for _, l := range also {
		w.turns[l] = nil
	}
	s.readEvents()

	for _, l := range slices.Collect(maps.Keys(w.turns)) {
		late := false // whether more inotify events arrived after the sizes were last read
		grown := l.updateWithWriteOrder(w.turns[l], func() []int {
			late = s.readEvents() > 0
			return w.turns[l]
		})
		delete(w.turns, l)
		if late {
			grown += l.update()
		}
		s.unwatchIfFlooding(l, grown)
	}

	// These copies wrote during the loop above.
	for l, turns := range w.turns {
		s.unwatchIfFlooding(l, l.updateWithWriteOrder(turns, func() []int { return turns }))
	}
	clear(w.turns)
}

// readEvents reads the queued inotify events, notes the stream that each one is for, and returns their number. The caller
// holds watcher.mu.
func (s *ledgerSet) readEvents() (taken int) {
	turns := s.watcher.turns
	for taken < maxEventsPerBatch {
		events, err := s.watcher.ino.More()
		if err != nil || len(events) == 0 {
			break
		}
		taken += len(events)
		s.mu.Lock()
		for _, e := range events {
			w, ok := s.writers[e.Watch]
			switch {
			case !ok:
			case e.Ended():
				delete(s.writers, e.Watch)
				w.watched = false
			default:
				if t := turns[w.ledger]; len(t) == 0 || t[len(t)-1] != w.stream {
					turns[w.ledger] = append(t, w.stream)
				}
			}
		}
		s.mu.Unlock()
	}
	return taken
}

// unwatchIfFlooding stops watching a copy that writes too much.
func (s *ledgerSet) unwatchIfFlooding(l *ledger, grown int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if l.busyChecks++; grown < busyBytes {
		l.busyChecks = 0
	}
	if l.watched && (grown > floodBytes || l.busyChecks >= maxBusyChecks) {
		s.dropWatches(l, len(streamNames))
	}
}
