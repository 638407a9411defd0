package output

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// WatchAdoptedCopy resumes log rotation and indexing for a copy that was started before the agent restarted.
func (s *Store) WatchAdoptedCopy(id workload.CopyID) { s.watchCopyOutput(id).load() }

// watchCopyOutput tracks a copy, and watches the pipes or the files that it writes to now.
func (s *Store) watchCopyOutput(id workload.CopyID) *outputIndex {
	s.tracking.Lock()
	defer s.tracking.Unlock()
	delete(s.released, id)
	for _, name := range streamNames {
		s.stream(id, name).keepPipeOpen()
	}
	if l := s.indexes.get(id); l != nil {
		s.indexes.refreshInotifyWatches(l)
	}
	return s.getOrCreateIndex(id)
}

func (s *Store) getOrCreateIndex(id workload.CopyID) *outputIndex {
	if l := s.indexes.get(id); l != nil {
		return l
	}
	return s.indexes.add(newOutputIndex(s, id))
}

// StopWatchingCopy frees the memory, descriptors and watches of a copy that does not run. Its output can
// still be read.
func (s *Store) StopWatchingCopy(id workload.CopyID) {
	s.tracking.Lock()
	s.released[id] = true
	s.tracking.Unlock()
	s.forgetStoppedCopies()
}

// forgetStoppedCopies frees the resources of the copies that were passed to StopWatchingCopy. It skips a copy until the collector has
// drained its pipes, because closing the last descriptor of a pipe discards the unread output.
func (s *Store) forgetStoppedCopies() {
	s.tracking.Lock()
	defer s.tracking.Unlock()
	for id := range s.released {
		l := s.indexes.get(id)
		if l != nil && slices.ContainsFunc(l.streams[:], func(st *stream) bool { return st.pipedBytes() > 0 }) {
			continue
		}
		if delete(s.released, id); l != nil {
			s.indexes.processInotifyEvents(l)
			_ = l.flush() // on failure, no output is lost, only the interleaving of stdout and stderr
			s.untrack(l)
		}
	}
}

func (s *Store) untrack(index *outputIndex) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, st := range index.streams {
		st.closePipe()
		delete(s.streams, streamKey{index.id, st.name})
	}
	s.indexes.remove(index)
}
