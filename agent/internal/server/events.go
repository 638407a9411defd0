package server

import (
	"context"
	"log/slog"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/internal/rights"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/eventlog"
	"github.com/ganglion-mesh/ganglion/internal/eventlog/subjects"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// eventsAPI serves events from the recorders of this host and of the other hosts.
type eventsAPI struct {
	pool        *gossip.Pool
	connections *mesh.HostConnections
	recorder    *eventlog.Recorder
	stream      *eventlog.Stream // nil if nats_stream is off
	log         *slog.Logger
}

// eventQuery holds the parameters of a request for events.
type eventQuery struct {
	since     time.Time // zero means from now on if follow is set, and otherwise from the beginning
	selection eventlog.Selection
	follow    bool
	after     uint64 // sequence number of the last event that a reconnecting client has received
	resumes   bool
	maxBytes  int // a host ends its answer with the event that reaches this size; 0 means no limit
}

func parseEventQuery(q url.Values) (eventQuery, error) {
	var out eventQuery
	var err error
	pattern := q.Get("filter")
	if pattern == "" {
		pattern = ">"
	}
	if out.selection.Filter, err = subjects.CompileFilter(pattern); err != nil {
		return out, api.Errorf(api.CodeInvalid, "%v", err)
	}
	for _, app := range q["app"] {
		if !subjects.ValidName(app) {
			return out, api.Errorf(api.CodeInvalid, "app %q: want the name of an app", clip.Text(app))
		}
	}
	out.selection.Apps = subjects.NewApps(q["app"])

	out.follow = q.Get("follow") == "true"
	if s := q.Get("since"); s != "" {
		d, err := intent.ParseDuration(s)
		if err != nil || d < 0 {
			return out, api.Errorf(api.CodeInvalid, "since %q: want a duration such as 10m or 24h", clip.Text(s))
		}
		out.since = time.Now().Add(-d)
	}
	if s := q.Get("after"); s != "" {
		out.resumes = true
		if out.after, err = strconv.ParseUint(s, 10, 64); err != nil {
			return out, api.Errorf(api.CodeInvalid, "after %q: want a number", clip.Text(s))
		}
	}
	if s := q.Get("max_bytes"); s != "" {
		if out.maxBytes, err = strconv.Atoi(s); err != nil || out.maxBytes <= 0 {
			return out, api.Errorf(api.CodeInvalid, "max_bytes %q: want a number above 0", clip.Text(s))
		}
	}
	return out, nil
}

// getLocalEvents streams the events that this host records. HeaderSeq gives the starting position, so that a client can
// resume even if the connection breaks before any event has arrived.
func (a *eventsAPI) getLocalEvents(w http.ResponseWriter, r *http.Request) {
	q, err := parseEventQuery(r.URL.Query())
	if err != nil {
		wire.WriteError(w, err)
		return
	}

	from := a.recorder.Last() + 1
	switch {
	case q.resumes:
		// Never start beyond the end: a recorder that lost its last events reuses their sequence numbers.
		from = min(q.after+1, from)
	case !q.since.IsZero() || !q.follow:
		if from, err = a.recorder.Since(q.since); err != nil {
			wire.WriteError(w, err)
			return
		}
	}

	w.Header().Set(wire.HeaderSeq, strconv.FormatUint(max(from, 1)-1, 10))
	out, has, sent := lineBatcher{out: newLineWriter(w)}, callerOf(r).Rights(), 0
	yield := func(e events.Event) bool {
		if !rights.MaySeeEvent(has, e) {
			return true
		}
		line, err := e.MarshalJSON()
		sent += len(line)
		return err == nil && out.put(line) && (!q.follow || out.flush()) && (q.maxBytes == 0 || sent < q.maxBytes)
	}
	if q.follow {
		err = a.recorder.FollowSelected(r.Context(), from, q.selection, yield)
	} else {
		err = a.recorder.ReadSelected(from, q.selection, yield)
	}
	if out.flush() && err != nil && r.Context().Err() == nil {
		a.log.Warn("stream events", "error", err)
		panic(http.ErrAbortHandler) // break the stream, so that the client does not take the answer as complete
	}
}

// getEvents streams the events of the whole mesh from the recorders of all reachable hosts, so it needs neither a leader
// nor NATS. Without follow, the events are merged by time, and each host's keep their order. The JetStream stream, if
// there is one, adds the events of unreachable hosts.
func (a *eventsAPI) getEvents(w http.ResponseWriter, r *http.Request) {
	q, err := parseEventQuery(r.URL.Query())
	if err != nil {
		wire.WriteError(w, err)
		return
	}
	if q.follow {
		a.followEvents(r.Context(), callerOf(r), r.URL.Query(), q, newLineWriter(w))
		return
	}

	for _, host := range a.awaitGossipMembers(r.Context()) {
		w.Header().Add(wire.HeaderMissing, host)
	}
	ctx, cancel := context.WithCancel(r.Context())
	var reading sync.WaitGroup
	defer reading.Wait()
	defer cancel()

	var sources []*eventSource
	members, has := a.currentMembers(), callerOf(r).Rights()
	for _, m := range members {
		src := newEventSource(m, q.selection, has, eventPageBytes(len(members)))
		sources = append(sources, src)
		reading.Go(func() { src.read(ctx, a.connections.ClientForMember(m), r.URL.Query()) })
	}
	answers := map[string]bool{}
	for _, src := range sources {
		host := src.member.Name
		if answers[host] = <-src.open; !answers[host] {
			w.Header().Add(wire.HeaderMissing, host)
		}
	}

	if a.shouldReadStream(w.Header().Get(wire.HeaderMissing) != "") {
		src := newEventSource(gossip.Member{}, q.selection, has, 0)
		sources = append(sources, src)
		reading.Go(func() { src.readStream(ctx, a, q.since, answers) })
	}

	out := lineBatcher{out: newLineWriter(w)}
	if mergeEvents(sources, out.put) && out.flush() {
		for _, src := range sources {
			if src.broken {
				w.Header().Add(http.TrailerPrefix+wire.HeaderMissing, src.member.Name)
			}
		}
	}
}

// currentMembers returns the hosts that have not left the mesh.
func (a *eventsAPI) currentMembers() []gossip.Member {
	return slices.DeleteFunc(slices.Clone(a.pool.Members()), func(m gossip.Member) bool { return m.Status == gossip.StatusLeft })
}

// gossipJoinTimeout is how long a request for past events waits for a newly started agent to find the other hosts again.
const gossipJoinTimeout = 5 * time.Second

// awaitGossipMembers waits up to gossipJoinTimeout for gossip to find the other hosts, and returns the addresses of
// those still missing.
func (a *eventsAPI) awaitGossipMembers(ctx context.Context) []string {
	late := time.After(gossipJoinTimeout)
	for {
		changed := a.pool.Changed()
		missing := a.pool.PendingJoinAddrs()
		if len(missing) == 0 && len(a.pool.Members()) > 0 {
			return nil
		}
		select {
		case <-changed:
		case <-late:
			return missing
		case <-ctx.Done():
			return missing
		}
	}
}

// followEvents streams the new events of every host, also of hosts that join later, until the client disconnects.
func (a *eventsAPI) followEvents(ctx context.Context, caller rights.Caller, query url.Values, asked eventQuery, out *lineWriter) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	yield := func(line []byte) bool {
		if rights.MaySeeEventLine(caller.Rights(), line) && !out.put(line) {
			cancel()
			return false
		}
		return true
	}

	followed := map[string]string{} // host ids by name: a host that rejoins restarts its sequence
	from := asked.since
	if from.IsZero() {
		from = time.Now()
	}
	// Hosts that are known now get the client's own query. By default that means "from your next event", which does not
	// depend on their clocks.
	q := query
	sinceAsked := func() url.Values { return queryWith(query, "since", time.Since(from).String()) }

	for {
		changed := a.pool.Changed()
		for _, m := range a.pool.Members() {
			id := m.Tags[mesh.TagHostID]
			if m.Status == gossip.StatusLeft || id == "" || followed[m.Name] == id {
				continue
			}
			followed[m.Name] = id
			q := q // q is reset below
			wg.Go(func() { a.followHost(ctx, m, asked.selection, q, sinceAsked, yield) })
		}
		q = nil
		select {
		case <-ctx.Done():
			return
		case <-changed:
		}
	}
}

// followHost streams one host's events to yield until the host leaves the mesh. After an interruption it reconnects and
// resumes at the last sequence number. If it has neither such a position nor an initial query, it calls catchUpQuery to
// build one. Each request asks for one page, which bounds the bytes that wait for a slow client.
func (a *eventsAPI) followHost(
	ctx context.Context, host gossip.Member, selection eventlog.Selection, q url.Values, catchUpQuery func() url.Values, yield func(line []byte) bool,
) {
	var retry sleep.Backoff
	for ctx.Err() == nil {
		m, known := gossip.Find(a.pool.Members(), host.Name)
		if known && (m.Status == gossip.StatusLeft || m.Tags[mesh.TagHostID] != host.Tags[mesh.TagHostID]) {
			return
		}
		if q == nil {
			q = catchUpQuery()
		}
		pageBytes, received := eventPageBytes(len(a.pool.Members())), 0
		q = queryWith(q, "max_bytes", strconv.Itoa(pageBytes))
		err := a.connections.ClientForMember(m).StreamWithHeader(ctx, "/v1/local/events", q, func(h http.Header) {
			if seq := h.Get(wire.HeaderSeq); seq != "" {
				q = queryWith(q, "after", seq)
			}
		}, func(line []byte) bool {
			retry.Reset()
			received += len(line)
			e, err := events.Parse(line)
			if err != nil {
				return true // the partial line that a broken connection leaves
			}
			q = queryWith(q, "after", strconv.FormatUint(e.Seq, 10))
			return !selection.Match(e) || !rights.MemberMaySendEvent(m, e) || yield(slices.Clone(line))
		})
		if err != nil && ctx.Err() == nil {
			a.log.Debug("follow events", "host", host.Name, "error", err)
		}
		if !q.Has("after") {
			q = nil
		}
		if err != nil || received < pageBytes {
			retry.Wait(ctx)
		}
	}
}

func queryWith(q url.Values, key, value string) url.Values {
	out := url.Values{}
	for k, v := range q {
		out[k] = v
	}
	out.Set(key, value)
	return out
}
