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
	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/clip"
	"github.com/ganglion-mesh/ganglion/internal/pause"
)

// eventsAPI reads the recorders of this host and of the others.
type eventsAPI struct {
	pool     *gossip.Pool
	links    *mesh.Links
	recorder *events.Recorder
	stream   *events.Stream // nil: there is none
	log      *slog.Logger
}

// eventQuery holds the parameters of a request for events.
type eventQuery struct {
	since   time.Time // zero: only with follow, from now on
	filter  events.Filter
	follow  bool
	after   uint64 // with resumes: a follower that lost its stream continues after this seq
	resumes bool
}

func parseEventQuery(q url.Values) (eventQuery, error) {
	var out eventQuery
	var err error
	pattern := q.Get("filter")
	if pattern == "" {
		pattern = ">"
	}
	if out.filter, err = events.CompileFilter(pattern); err != nil {
		return out, api.Errorf(api.CodeInvalid, "%v", err)
	}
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
	return out, nil
}

// getLocalEvents streams this host's recorder. HeaderSeq gives the starting position, so that a
// follower can resume before its first event.
func (s *eventsAPI) getLocalEvents(w http.ResponseWriter, r *http.Request) {
	q, err := parseEventQuery(r.URL.Query())
	if err != nil {
		api.WriteError(w, err)
		return
	}
	from := s.recorder.Last() + 1
	switch {
	case q.resumes:
		// Not beyond the end: a recorder that lost its tail counts on from there.
		from = min(q.after+1, from)
	case !q.since.IsZero() || !q.follow:
		if from, err = s.recorder.Since(q.since); err != nil {
			api.WriteError(w, err)
			return
		}
	}
	w.Header().Set(api.HeaderSeq, strconv.FormatUint(max(from, 1)-1, 10))
	out, has := newLines(w), rightsOf(r)
	yield := func(e events.Event) bool {
		return !q.filter.Match(e) || !showsEvent(has, e) || out.json(e)
	}
	if q.follow {
		err = s.recorder.Follow(r.Context(), from, yield)
	} else {
		err = s.recorder.Read(from, yield)
	}
	if err != nil && r.Context().Err() == nil {
		s.log.Warn("stream events", "error", err)
	}
}

// getEvents streams the events of the whole mesh from the recorders of all hosts that can be
// reached, so that it needs neither a leader nor NATS. Without follow it is merged by time,
// each host's events in their own order. The stream, if there is one, adds those of the other hosts.
func (s *eventsAPI) getEvents(w http.ResponseWriter, r *http.Request) {
	q, err := parseEventQuery(r.URL.Query())
	if err != nil {
		api.WriteError(w, err)
		return
	}
	if q.follow {
		s.followEvents(r, q, newLines(w))
		return
	}
	for _, host := range s.unmet(r.Context()) {
		w.Header().Add(api.HeaderMissing, host)
	}
	ctx, cancel := context.WithCancel(r.Context())
	var reading sync.WaitGroup
	defer reading.Wait()
	defer cancel()
	var sources []*eventSource
	for _, m := range s.pool.Members() {
		if m.Status == gossip.StatusLeft {
			continue
		}
		src := newEventSource(m.Name)
		src.member = m
		sources = append(sources, src)
		reading.Go(func() { src.read(ctx, s.links.To(m), r.URL.Query()) })
	}
	answers := map[string]bool{}
	for _, src := range sources {
		if answers[src.host] = <-src.open; !answers[src.host] {
			w.Header().Add(api.HeaderMissing, src.host)
		}
	}
	if s.asksStream(w.Header().Get(api.HeaderMissing) != "") {
		src := newEventSource("")
		sources = append(sources, src)
		reading.Go(func() { src.readStream(ctx, s, q, answers) })
	}
	out, has := newLines(w), rightsOf(r)
	if mergeEvents(sources, func(e events.Event) bool { return !showsEvent(has, e) || out.json(e) }) {
		for _, src := range sources {
			if src.broken {
				w.Header().Add(http.TrailerPrefix+api.HeaderMissing, src.host)
			}
		}
	}
}

// meetTime is how long a replay waits for an agent that has just started to find
// the other hosts again.
const meetTime = 5 * time.Second

// unmet waits up to meetTime for gossip to find the other hosts, and returns the addresses of
// those still missing.
func (s *eventsAPI) unmet(ctx context.Context) []string {
	late := time.After(meetTime)
	for {
		changed := s.pool.Changed()
		missing := s.pool.Unmet()
		if len(missing) == 0 && len(s.pool.Members()) > 0 {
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

// openTime is how long a host has to begin its part of a replay.
const openTime = 15 * time.Second

// eventSource is one host's part of a replay. It buffers few events, so the client sets the pace.
type eventSource struct {
	host   string
	member gossip.Member
	open   chan bool // receives once whether the host answers
	events chan events.Event
	broken bool // the stream was cut short; read it after events is closed
}

func newEventSource(host string) *eventSource {
	return &eventSource{host: host, open: make(chan bool, 1), events: make(chan events.Event, 16)}
}

// read reads the host's recorder until its end or that of ctx.
func (src *eventSource) read(ctx context.Context, client *api.Client, q url.Values) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	late := time.AfterFunc(openTime, cancel)
	opened := false
	err := client.StreamWithHeader(ctx, "/v1/local/events", q, func(h http.Header) {
		if !opened {
			opened = late.Stop()
			src.open <- opened
		}
	}, func(line []byte) bool {
		e, err := events.Parse(line)
		if err != nil || !believed(src.member, e) {
			return true
		}
		select {
		case src.events <- e:
			return true
		case <-ctx.Done():
			return false
		}
	})
	if src.broken = opened && err != nil; !opened {
		select {
		case src.open <- false:
		default: // already sent: the header came too late
		}
	}
	close(src.events)
}

// mergeEvents passes the events of all sources to yield, earliest first, until all have ended
// or yield returns false.
func mergeEvents(sources []*eventSource, yield func(events.Event) bool) bool {
	type head struct {
		events.Event
		from *eventSource
	}
	var heads []head
	for _, src := range sources {
		if e, ok := <-src.events; ok {
			heads = append(heads, head{e, src})
		}
	}
	for len(heads) > 0 {
		first := 0
		for i, h := range heads {
			if h.Time.Before(heads[first].Time) {
				first = i
			}
		}
		if !yield(heads[first].Event) {
			return false
		}
		if e, ok := <-heads[first].from.events; ok {
			heads[first].Event = e
		} else {
			heads = slices.Delete(heads, first, first+1)
		}
	}
	return true
}

// followEvents passes on every host's events as they come, hosts that appear
// later included, until the client goes.
func (s *eventsAPI) followEvents(r *http.Request, asked eventQuery, out *lines) {
	ctx, cancel := context.WithCancel(r.Context())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	yield := func(line []byte) bool {
		if showsLine(rightsOf(r), line) && !out.put(line) {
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
	q := r.URL.Query() // current hosts stream from now on, whatever their clocks show
	sinceAsked := func() url.Values { return cloneQuery(r.URL.Query(), "since", time.Since(from).String()) }
	for {
		changed := s.pool.Changed()
		for _, m := range s.pool.Members() {
			id := m.Tags[mesh.TagHostID]
			if m.Status == gossip.StatusLeft || id == "" || followed[m.Name] == id {
				continue
			}
			followed[m.Name] = id
			q := q // q is reset below
			wg.Go(func() { s.followHost(ctx, m, q, sinceAsked, yield) })
		}
		q = nil
		select {
		case <-ctx.Done():
			return
		case <-changed:
		}
	}
}

// followHost passes each line from one host to yield until the host leaves, and resumes after
// each break. It starts with the query q, and uses late if q is nil or gave no position.
func (s *eventsAPI) followHost(ctx context.Context, host gossip.Member, q url.Values, late func() url.Values, yield func(line []byte) bool) {
	var retry pause.Backoff
	for ctx.Err() == nil {
		m, known := gossip.Find(s.pool.Members(), host.Name)
		if known && (m.Status == gossip.StatusLeft || m.Tags[mesh.TagHostID] != host.Tags[mesh.TagHostID]) {
			return
		}
		if q == nil {
			q = late()
		}
		err := s.links.To(m).StreamWithHeader(ctx, "/v1/local/events", q, func(h http.Header) {
			if seq := h.Get(api.HeaderSeq); seq != "" {
				q = cloneQuery(q, "after", seq)
			}
		}, func(line []byte) bool {
			retry.Reset()
			e, err := events.Parse(line)
			if err == nil {
				q = cloneQuery(q, "after", strconv.FormatUint(e.Seq, 10))
			}
			return !believed(m, e) || yield(slices.Clone(line))
		})
		if err != nil && ctx.Err() == nil {
			s.log.Debug("follow events", "host", host.Name, "error", err)
		}
		if !q.Has("after") {
			q = nil
		}
		retry.Wait(ctx)
	}
}

func cloneQuery(q url.Values, key, value string) url.Values {
	out := url.Values{}
	for k, v := range q {
		out[k] = v
	}
	out.Set(key, value)
	return out
}
