package server

import (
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

	q := eventlog.NewInquiry(about...)
	missing := map[string]bool{}
	for _, host := range a.awaitGossipMembers(ctx) {
		missing[host] = true
	}
	askStream := a.streamQueryFunc(ctx, q, missing)
	inquire := func(ask url.Values) {
		a.queryHosts(ctx, q, ask, missing)
		askStream(ask)
	}

	// Fetch the last events of the subject, and then follow their causes backwards.
	inquire(url.Values{"about": about})
	for range maxWhyDepth {
		if hosts := q.Hosts(); len(hosts) > 0 {
			inquire(url.Values{"about": hosts[:min(len(hosts), maxWhyAsked)]})
		}
		ids := q.Lacks()
		if len(ids) == 0 {
			break
		}
		for some := range slices.Chunk(ids, maxWhyAsked) {
			inquire(url.Values{"id": some})
		}
	}
	return api.Why{Events: caller.VisibleCauses(q.Why()), Missing: append([]string{}, slices.Sorted(maps.Keys(missing))...)}, nil
}

// queryHosts runs an event search on all hosts in parallel, and adds the results to q. It skips the hosts in the set
// unreachable, and adds any host that fails to that set.
func (a *eventsAPI) queryHosts(ctx context.Context, q *eventlog.Inquiry, query url.Values, unreachable map[string]bool) {
	members := slices.DeleteFunc(slices.Clone(a.pool.Members()), func(m gossip.Member) bool { return m.Status == gossip.StatusLeft || unreachable[m.Name] })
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
			err := a.connections.ClientForMember(m).Get(ctx, "/v1/local/why", query, &heard)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				unreachable[m.Name] = true
			}
			for _, e := range heard {
				if rights.MemberMaySendEvent(m, e) {
					q.Hear(e)
				}
			}
		})
	}
	asking.Wait()
}

// getLocalEventSearch returns this host's last events about the subjects in ?about=, and the events with the ids in ?id=.
func (a *eventsAPI) getLocalEventSearch(_ context.Context, _ *control.Control, _ rights.Caller, in control.Input) (any, error) {
	ask := in.Query
	if n := len(ask["about"]) + len(ask["id"]); n == 0 || n > maxWhyAsked {
		return nil, api.Errorf(api.CodeInvalid, "why: %d subjects and ids: want 1 to %d", n, maxWhyAsked)
	}
	q := eventlog.NewInquiry(ask["about"]...)
	q.Ask(ask["id"]...)
	if err := q.Of(a.recorder); err != nil {
		return nil, err
	}
	return q.Heard(), nil
}
