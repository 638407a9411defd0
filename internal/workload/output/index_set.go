package output

import (
	"log/slog"
	"maps"
	"slices"
	"sync"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// outputIndexSet holds the output index of each tracked copy, and updates it as the copy writes.
type outputIndexSet struct {
	log     *slog.Logger
	watcher *watcher // nil without inotify; the streams are then polled once a second

	mu      sync.Mutex
	byCopy  map[workload.CopyID]*outputIndex
	writers map[int32]watchedStream // watched streams, by inotify watch descriptor
}

func newOutputIndexSet(log *slog.Logger) *outputIndexSet {
	w, err := newWatcher()
	if err != nil {
		log.Info("the order of output is noted once a second only", "error", err)
	}
	return &outputIndexSet{log: log, watcher: w, byCopy: map[workload.CopyID]*outputIndex{}, writers: map[int32]watchedStream{}}
}

// get returns the output index of a copy, or nil if the copy is not tracked.
func (s *outputIndexSet) get(id workload.CopyID) *outputIndex {
	index, _ := s.lookup(id)
	return index
}

// lookup returns the output index of a copy, or nil if the copy is not tracked. It also reports whether inotify watches the
// copy's stdout and stderr.
func (s *outputIndexSet) lookup(id workload.CopyID) (index *outputIndex, watched bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	index = s.byCopy[id]
	return index, index != nil && index.watched
}

// add registers an output index and returns it. If the copy already has one, add returns that one instead.
func (s *outputIndexSet) add(index *outputIndex) *outputIndex {
	s.mu.Lock()
	defer s.mu.Unlock()
	if first := s.byCopy[index.id]; first != nil {
		return first
	}
	s.byCopy[index.id] = index
	s.addWatches(index)
	return index
}

func (s *outputIndexSet) remove(index *outputIndex) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if index.watched {
		s.dropWatches(index, len(streamNames))
	}
	delete(s.byCopy, index.id)
}

// refreshInotifyWatches moves the watches of a copy to the paths that it writes to now.
func (s *outputIndexSet) refreshInotifyWatches(index *outputIndex) {
	s.processInotifyEvents()
	s.mu.Lock()
	defer s.mu.Unlock()
	if index.watched {
		s.dropWatches(index, len(streamNames))
	}
	if s.byCopy[index.id] == index {
		s.addWatches(index)
	}
}

// poll checks for new output from the copies that inotify does not watch, and flushes all output indexes. If includeWatched
// is true, it checks the watched copies too. That catches output written with splice(2), for which older kernels send no
// inotify event.
func (s *outputIndexSet) poll(includeWatched bool) {
	s.mu.Lock()
	all := slices.Collect(maps.Values(s.byCopy))
	unwatched := map[*outputIndex]bool{}
	for _, index := range all {
		unwatched[index] = !index.watched
	}
	s.mu.Unlock()

	for _, index := range all {
		if includeWatched && !unwatched[index] {
			s.processInotifyEvents(index)
		}
		if unwatched[index] && index.update() < rewatchBelowBytes {
			s.mu.Lock()
			if s.byCopy[index.id] == index {
				s.addWatches(index)
			}
			s.mu.Unlock()
		}
		if err := index.flush(); err != nil {
			s.log.Debug("note the order of output", "copy", index.id.String(), "error", err)
		}
	}
}
