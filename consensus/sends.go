package consensus

import (
	"sync"
	"time"
)

// slowestLink is the lowest transfer rate between voters, in bytes per second, that does not count as a broken
// connection.
const slowestLink = 64 << 10

// transmissionTime returns how long it takes to send size bytes at the rate slowestLink.
func transmissionTime(size int64) time.Duration {
	return time.Duration(size) * time.Second / slowestLink
}

// inFlightSends tracks the data in flight to followers. The zero value is ready.
type inFlightSends struct {
	mu  sync.Mutex
	due map[*time.Time]bool // for each send in flight, the time by which even the slowest link delivers it
}

// begin records that size bytes are being sent, until the function that it returns is
// called.
func (s *inFlightSends) begin(size int64) (end func()) {
	due := new(time.Now().Add(transmissionTime(size)))
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.due == nil {
		s.due = map[*time.Time]bool{}
	}
	s.due[due] = true
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.due, due)
	}
}

// mayStillBeInTransit reports whether a send in flight is large enough to still be in transit on a slow link, which would explain
// a late commit.
func (s *inFlightSends) mayStillBeInTransit() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	for due := range s.due {
		if due.After(now) {
			return true
		}
	}
	return false
}
