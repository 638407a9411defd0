package output

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/inotify"
	"github.com/ganglion-mesh/ganglion/internal/pause"
)

// gather is how long events are collected after the first. It bounds how often the
// agent reads the sizes, not the precision of the order.
const gather = 5 * time.Millisecond

// mostTurns bounds the events that are taken in at once.
const mostTurns = 1 << 14

// A copy is not watched for a while if it writes more than floodBytes between two
// checks, or more than rushBytes in each of rushLooks consecutive checks: 6 MB/s
// for a tenth of a second.
const (
	floodBytes = 256 << 10
	rushBytes  = 32 << 10
	rushLooks  = 20
)

// watcher learns from inotify which streams are written, in which order. A watch
// costs the copy a fraction of a microsecond per write, so a copy that writes very
// much is not watched.
type watcher struct {
	ino *inotify.Watcher

	mu    sync.Mutex        // held while events are processed; taken before ledgerSet.mu
	turns map[*ledger][]int // streams in the order of their writes, not yet in the ledger
}

// writer is one stream of a copy that is watched.
type writer struct {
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
		wd, err := s.watcher.ino.Add(st.source(), unix.IN_MODIFY|unix.IN_DONT_FOLLOW)
		if err != nil {
			s.dropWatches(l, i)
			return
		}
		l.watches[i] = wd
		s.writers[wd] = writer{l, i}
	}
	l.watched = true
}

// dropWatches ends the first n watches of a copy. It is called with mu held.
func (s *ledgerSet) dropWatches(l *ledger, n int) {
	for _, wd := range l.watches[:n] {
		s.watcher.ino.Remove(wd)
		delete(s.writers, wd)
	}
	l.watched, l.rush = false, 0
}

// watch notes the order in which copies write until ctx ends.
func (s *ledgerSet) watch(ctx context.Context) {
	stop := context.AfterFunc(ctx, s.watcher.close)
	defer stop()
	for s.watcher.ino.Wait() == nil && pause.For(ctx, gather) {
		s.drainEvents()
	}
}

// drainEvents updates the ledgers of the copies that have written, and those of also. A watched
// ledger is updated only here, so that no output is noted without the order of its events.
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
	s.collect()
	for _, l := range slices.Collect(maps.Keys(w.turns)) {
		late := false // events were read after the last read of the sizes
		grown := l.updateInTurns(w.turns[l], func() []int {
			late = s.collect() > 0
			return w.turns[l]
		})
		delete(w.turns, l)
		if late {
			grown += l.update()
		}
		s.limit(l, grown)
	}
	// These copies wrote during the loop above.
	for l, turns := range w.turns {
		s.limit(l, l.updateInTurns(turns, func() []int { return turns }))
	}
	clear(w.turns)
}

// collect adds the queued inotify events to the turns and returns their number. It is called
// with watcher.mu held.
func (s *ledgerSet) collect() (taken int) {
	turns := s.watcher.turns
	for taken < mostTurns {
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

// limit stops watching a copy that writes too much.
func (s *ledgerSet) limit(l *ledger, grown int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if l.rush++; grown < rushBytes {
		l.rush = 0
	}
	if l.watched && (grown > floodBytes || l.rush >= rushLooks) {
		s.dropWatches(l, len(names))
	}
}
