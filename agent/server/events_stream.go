package server

import (
	"context"
	"net/url"
	"time"

	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/gossip"
)

// removedPatience is how long why searches the stream while all hosts answer. It can then add only
// the events of hosts that were removed.
const removedPatience = 2 * time.Second

// asksStream reports whether to read the stream for hosts that are dead or were removed. A stream
// that is unwell may be slow to fail, so it is asked only if a host is missing.
func (s *eventsAPI) asksStream(missing bool) bool {
	return s.stream != nil && (missing || s.stream.Err() == nil)
}

// readStream reads the events of all hosts but those that answer from the stream.
func (src *eventSource) readStream(ctx context.Context, s *eventsAPI, q eventQuery, answers map[string]bool) {
	defer close(src.events)
	seen := map[string]bool{}
	err := s.stream.Read(ctx, q.filter, q.since, func(host string) bool { return answers[host] }, func(e events.Event) bool {
		if seen[e.Source+e.ID] {
			return true
		}
		seen[e.Source+e.ID] = true
		select {
		case src.events <- e:
			return true
		case <-ctx.Done():
			return false
		}
	})
	if err != nil && ctx.Err() == nil {
		s.log.Warn("read the events of absent hosts", "error", err)
	}
}

// streamInquiry returns a function that asks the stream what the hosts were asked, for those that
// did not answer. It gives up for good after an error, or when its time is used up.
func (s *eventsAPI) streamInquiry(ctx context.Context, q *events.Inquiry, missing map[string]bool) func(url.Values) {
	var used time.Duration
	return func(ask url.Values) {
		left := whyPatience - used
		if len(missing) == 0 {
			left = removedPatience - used
		}
		if left <= 0 || !s.asksStream(len(missing) > 0) {
			return
		}
		answers := map[string]bool{}
		for _, m := range s.pool.Members() {
			answers[m.Name] = m.Status != gossip.StatusLeft && !missing[m.Name]
		}
		began := time.Now()
		ctx, cancel := context.WithTimeout(ctx, left)
		defer cancel()
		err := s.stream.Inquire(ctx, q, ask["about"], ask["id"], func(host string) bool { return answers[host] })
		if used += time.Since(began); err != nil {
			used = whyPatience
			s.log.Warn("read the events of absent hosts", "error", err)
		}
	}
}
