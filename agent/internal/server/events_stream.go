package server

import (
	"context"
	"net/url"
	"time"

	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/eventlog"
)

// removedHostsTimeout limits how long "ganglion why" searches the event stream if all current hosts answer. It is short,
// because the stream can then add only the events of removed hosts.
const removedHostsTimeout = 2 * time.Second

// shouldReadStream reports whether to read the JetStream stream for the events of dead or removed hosts. An unhealthy
// stream may be slow to fail, so it is read only if a host is missing.
func (a *eventsAPI) shouldReadStream(someHostUnreachable bool) bool {
	return a.stream != nil && (someHostUnreachable || a.stream.Err() == nil)
}

// readStream reads past events from JetStream. It skips the events of reachable hosts, because those are fetched from the
// hosts directly.
func (src *eventSource) readStream(ctx context.Context, s *eventsAPI, q eventQuery, reachable map[string]bool) {
	defer close(src.events)
	seen := map[string]bool{}
	err := s.stream.Read(ctx, q.filter, q.since, func(host string) bool { return reachable[host] }, func(e events.Event) bool {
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

// streamQueryFunc returns a function that searches JetStream for events of unreachable hosts, on behalf of the "ganglion
// why" command. All its calls share one time limit. After an error, or once the time is used up, it does nothing.
func (a *eventsAPI) streamQueryFunc(ctx context.Context, q *eventlog.Inquiry, missing map[string]bool) func(url.Values) {
	var used time.Duration
	return func(ask url.Values) {
		left := hostSearchTimeout - used
		if len(missing) == 0 {
			left = removedHostsTimeout - used
		}
		if left <= 0 || !a.shouldReadStream(len(missing) > 0) {
			return
		}

		answers := map[string]bool{}
		for _, m := range a.pool.Members() {
			answers[m.Name] = m.Status != gossip.StatusLeft && !missing[m.Name]
		}

		began := time.Now()
		ctx, cancel := context.WithTimeout(ctx, left)
		defer cancel()
		err := a.stream.Inquire(ctx, q, ask["about"], ask["id"], func(host string) bool { return answers[host] })
		if used += time.Since(began); err != nil {
			used = hostSearchTimeout
			a.log.Warn("read the events of absent hosts", "error", err)
		}
	}
}
