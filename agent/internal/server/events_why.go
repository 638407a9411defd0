package server

import (
	"cmp"
	"context"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/internal/control"
	"github.com/ganglion-mesh/ganglion/agent/internal/rights"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/eventlog"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

const (
	// hostSearchTimeout is how long a host may take to search its stored events. The shorter failedHostTimeout applies to a
	// host that gossip marks as failed.
	hostSearchTimeout = 10 * time.Second
	failedHostTimeout = time.Second
	// maxWhyDepth bounds the length of a chain of causes.
	maxWhyDepth = 32
	// maxWhyAsked limits how many event subjects and event IDs one search request may list.
	maxWhyAsked = 1024
)

// getEventCauseChain explains the state of an app, copy or host from the events of all hosts. It needs neither a leader nor NATS.
// The JetStream stream, if there is one, supplies the events of hosts that do not answer.
func (a *eventsAPI) getEventCauseChain(ctx context.Context, _ *control.Control, caller rights.Caller, in control.Input) (any, error) {
	name := in.Param("name")
	if err := syntax.CheckName(name); err != nil {
		return nil, api.Errorf(api.CodeInvalid, "why: %v", err)
	}
	n, err := copyNumber(in)
	if err != nil {
		return nil, err
	}

	about := []string{
		eventlog.AppSubject(name, ""), eventlog.RolloutSubject(name), eventlog.IntentSubject(name),
		eventlog.HostSubject(name), eventlog.FreezeSubject(name),
	}
	if n != nil {
		about = []string{eventlog.AppSubject(name, strconv.Itoa(*n))}
	}

	s := causeSearch{api: a, inquiry: eventlog.NewInquiry(about...), missing: map[string]bool{}, received: map[string]events.Event{}}
	for _, host := range a.awaitGossipMembers(ctx) {
		s.missing[host] = true
	}
	s.run(ctx, about)
	return api.Why{
		Events: caller.VisibleCauses(s.inquiry.Why()), Missing: append([]string{}, slices.Sorted(maps.Keys(s.missing))...), Truncated: s.truncated,
	}, nil
}

// causeSearch runs one inquiry across the mesh.
type causeSearch struct {
	api        *eventsAPI
	inquiry    *eventlog.Inquiry
	missing    map[string]bool         // hosts that could not be asked
	received   map[string]events.Event // by id: all that hosts have sent, including causes that were not asked for yet
	streamTime time.Duration           // spent on the JetStream stream
	truncated  bool
}

// run fetches the last events about the subjects, and then follows their causes backwards.
func (s *causeSearch) run(ctx context.Context, about []string) {
	ask := func(query url.Values) {
		s.queryHosts(ctx, query)
		s.queryStream(ctx, query)
	}

	ask(url.Values{"about": about})
	for depth := range maxWhyDepth {
		for some := range slices.Chunk(s.inquiry.Hosts(), maxWhyAsked) {
			ask(url.Values{"about": some})
		}
		ids := s.inquiry.Lacks()
		if len(ids) == 0 {
			return
		}

		var unknown []string
		for _, id := range ids {
			if e, ok := s.received[id]; ok {
				s.inquiry.Hear(e)
			} else {
				unknown = append(unknown, id)
			}
		}
		for some := range slices.Chunk(unknown, maxWhyAsked) {
			ask(url.Values{"id": some, "causes": {strconv.Itoa(maxWhyDepth - 1 - depth)}})
		}
	}
	s.truncated = s.truncated || len(s.inquiry.Lacks()) > 0
}

// queryHosts runs an event search on all hosts in parallel. It skips the missing hosts, and adds any host that fails to them.
func (s *causeSearch) queryHosts(ctx context.Context, query url.Values) {
	members := slices.DeleteFunc(s.api.currentMembers(), func(m gossip.Member) bool { return s.missing[m.Name] })
	var asking sync.WaitGroup
	var mu sync.Mutex
	for _, m := range members {
		timeout := hostSearchTimeout
		if m.Status == gossip.StatusFailed {
			timeout = failedHostTimeout
		}
		asking.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, timeout)
			defer cancel()
			var heard []events.Event
			err := s.api.connections.ClientForMember(m).Get(ctx, "/v1/local/why", query, &heard)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				s.missing[m.Name] = true
			}
			for _, e := range heard {
				if rights.MemberMaySendEvent(m, e) {
					s.inquiry.Hear(e)
					s.received[e.ID] = e
				}
			}
		})
	}
	asking.Wait()
}

// getLocalEventSearch returns this host's last events about the subjects in ?about=, and the events with the ids in ?id=.
// ?causes=N adds their causes on this host, N levels deep. That saves the caller a request for each restart of a crash loop.
func (a *eventsAPI) getLocalEventSearch(_ context.Context, _ *control.Control, _ rights.Caller, in control.Input) (any, error) {
	ask := in.Query
	if n := len(ask["about"]) + len(ask["id"]); n == 0 || n > maxWhyAsked {
		return nil, api.Errorf(api.CodeInvalid, "why: %d subjects and ids: want 1 to %d", n, maxWhyAsked)
	}
	levels, err := strconv.Atoi(cmp.Or(ask.Get("causes"), "0"))
	if err != nil || levels < 0 || levels > maxWhyDepth {
		return nil, api.Errorf(api.CodeInvalid, "why: causes %q: want 0 to %d", clip.Text(ask.Get("causes")), maxWhyDepth)
	}

	q := eventlog.NewInquiry(ask["about"]...)
	q.Ask(ask["id"]...)
	if err := q.Of(a.recorder); err != nil {
		return nil, err
	}
	// The caller asks again for the causes that an answer lacks, so the size of one answer may be bounded.
	for ; levels > 0 && len(q.Heard()) < maxWhyAsked; levels-- {
		ids := q.Lacks()
		if len(ids) == 0 {
			break
		}
		causes := eventlog.NewInquiry()
		causes.Ask(ids...)
		if err := causes.Of(a.recorder); err != nil {
			return nil, err
		}
		for _, e := range causes.Heard() {
			q.Hear(e)
		}
	}
	return q.Heard(), nil
}
