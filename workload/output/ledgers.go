package output

import (
	"log/slog"
	"maps"
	"slices"
	"sync"

	"github.com/ganglion-mesh/ganglion/workload"
)

// ledgerSet holds the output index of each tracked copy, and updates it as the copy writes.
type ledgerSet struct {
	log     *slog.Logger
	watcher *watcher // nil without inotify; the streams are then polled once a second

	mu      sync.Mutex
	byCopy  map[workload.CopyID]*ledger
	writers map[int32]watchedStream // watched streams, by inotify watch descriptor
}

func newLedgerSet(log *slog.Logger) *ledgerSet {
	w, err := newWatcher()
	if err != nil {
		log.Info("the order of output is noted once a second only", "error", err)
	}
	return &ledgerSet{log: log, watcher: w, byCopy: map[workload.CopyID]*ledger{}, writers: map[int32]watchedStream{}}
}

// get returns the output index of a copy, or nil if the copy is not tracked.
func (s *ledgerSet) get(id workload.CopyID) *ledger {
	l, _ := s.lookup(id)
	return l
}

// lookup returns the output index of a copy, or nil if the copy is not tracked. It also reports whether inotify watches the
// copy's stdout and stderr.
func (s *ledgerSet) lookup(id workload.CopyID) (l *ledger, watched bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	l = s.byCopy[id]
	return l, l != nil && l.watched
}

// add registers an output index and returns it. If the copy already has one, add returns that one instead.
func (s *ledgerSet) add(l *ledger) *ledger {
	s.mu.Lock()
	defer s.mu.Unlock()
	if first := s.byCopy[l.id]; first != nil {
		return first
	}
	s.byCopy[l.id] = l
	s.addWatches(l)
	return l
}

func (s *ledgerSet) remove(l *ledger) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if l.watched {
		s.dropWatches(l, len(streamNames))
	}
	delete(s.byCopy, l.id)
}

// rewatch moves the watches of a copy to the paths that it writes to now.
func (s *ledgerSet) rewatch(l *ledger) {
	s.drainEvents()
	s.mu.Lock()
	defer s.mu.Unlock()
	if l.watched {
		s.dropWatches(l, len(streamNames))
	}
	if s.byCopy[l.id] == l {
		s.addWatches(l)
	}
}

// poll checks for new output from the copies that inotify does not watch, and flushes all output indexes. If includeWatched
// is true, it checks the watched copies too. That catches output written with splice(2), for which older kernels send no
// inotify event.
func (s *ledgerSet) poll(includeWatched bool) {
	s.mu.Lock()
	all := slices.Collect(maps.Values(s.byCopy))
	unwatched := map[*ledger]bool{}
	for _, l := range all {
		unwatched[l] = !l.watched
	}
	s.mu.Unlock()

	for _, l := range all {
		if includeWatched && !unwatched[l] {
			s.drainEvents(l)
		}
		if unwatched[l] && l.update() < rewatchBelowBytes {
			s.mu.Lock()
			if s.byCopy[l.id] == l {
				s.addWatches(l)
			}
			s.mu.Unlock()
		}
		if err := l.flush(); err != nil {
			s.log.Debug("note the order of output", "copy", l.id.String(), "error", err)
		}
	}
}
