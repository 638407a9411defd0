package server

import (
	"context"
	"net/url"
	"time"

	"github.com/ganglion-mesh/ganglion/events"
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
func (src *eventSource) readStream(ctx context.Context, s *eventsAPI, since time.Time, reachable map[string]bool) {
	defer close(src.pages)
	seen := map[string]bool{}
	err := s.stream.Read(ctx, src.selection.Filter, since, func(host string) bool { return reachable[host] }, func(e events.Event) bool {
		lines := src.appendIfWanted(nil, e, nil)
		if lines == nil || seen[e.Source+e.ID] {
			return true
		}
		seen[e.Source+e.ID] = true
		return src.send(ctx, lines)
	})
	if err != nil && ctx.Err() == nil {
		s.log.Warn("read the events of absent hosts", "error", err)
	}
}

// queryStream searches JetStream for the events of unreachable hosts. All its calls share one time limit. After an error, or
// once the time is used up, it does nothing.
func (s *causeSearch) queryStream(ctx context.Context, query url.Values) {
	left := hostSearchTimeout - s.streamTime
	if len(s.missing) == 0 {
		left = removedHostsTimeout - s.streamTime
	}
	if left <= 0 || !s.api.shouldReadStream(len(s.missing) > 0) {
		return
	}

	answers := map[string]bool{}
	for _, m := range s.api.currentMembers() {
		answers[m.Name] = !s.missing[m.Name]
	}

	began := time.Now()
	ctx, cancel := context.WithTimeout(ctx, left)
	defer cancel()
	err := s.api.stream.Inquire(ctx, s.inquiry, query["about"], query["id"], func(host string) bool { return answers[host] })
	s.streamTime += time.Since(began)
	s.truncated = s.truncated || ctx.Err() != nil
	if err != nil {
		s.streamTime = hostSearchTimeout
		s.api.log.Warn("read the events of absent hosts", "error", err)
	}
}
