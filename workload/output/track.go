package output

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/workload"
)

// Track resumes log rotation and indexing for a copy that was started before the agent restarted.
func (s *Store) Track(id workload.CopyID) { s.trackAndWatch(id).load() }

// trackAndWatch tracks a copy, and watches the pipes or the files that it writes to now.
func (s *Store) trackAndWatch(id workload.CopyID) *ledger {
	s.tracking.Lock()
	defer s.tracking.Unlock()
	delete(s.released, id)
	for _, name := range streamNames {
		s.stream(id, name).holdPipe()
	}
	if l := s.ledgers.get(id); l != nil {
		s.ledgers.rewatch(l)
	}
	return s.track(id)
}

func (s *Store) track(id workload.CopyID) *ledger {
	if l := s.ledgers.get(id); l != nil {
		return l
	}
	return s.ledgers.add(newLedger(s, id))
}

// Release frees the memory, descriptors and watches of a copy that does not run. Its output can
// still be read.
func (s *Store) Release(id workload.CopyID) {
	s.tracking.Lock()
	s.released[id] = true
	s.tracking.Unlock()
	s.untrackReleased()
}

// untrackReleased frees the resources of the copies that were passed to Release. It skips a copy until the collector has
// drained its pipes, because closing the last descriptor of a pipe discards the unread output.
func (s *Store) untrackReleased() {
	s.tracking.Lock()
	defer s.tracking.Unlock()
	for id := range s.released {
		l := s.ledgers.get(id)
		if l != nil && slices.ContainsFunc(l.streams[:], func(st *stream) bool { return st.pipedBytes() > 0 }) {
			continue
		}
		if delete(s.released, id); l != nil {
			s.ledgers.drainEvents(l)
			_ = l.flush() // on failure, no output is lost, only the interleaving of stdout and stderr
			s.untrack(l)
		}
	}
}

func (s *Store) untrack(l *ledger) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, st := range l.streams {
		st.dropPipe()
		delete(s.streams, streamKey{l.id, st.name})
	}
	s.ledgers.remove(l)
}
