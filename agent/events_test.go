package agent

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/eventlog"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// follow collects the marks that h streams until the test ends.
func (h *host) follow(t *testing.T, q url.Values) <-chan int64 {
	t.Helper()
	marks := make(chan int64, 10_000)
	go h.Stream(t.Context(), "/v1/events", q, func(line []byte) bool {
		var e struct {
			Data events.HostDrained `json:"data"`
		}
		if json.Unmarshal(line, &e) == nil {
			marks <- e.Data.TookMS
		}
		return true
	})
	return marks
}

func (h *host) mark(n int64) {
	memberOf(h.agent).events.emit(eventlog.New(eventlog.HostSubject("h2"), events.HostDrained{TookMS: n}))
}

func TestEventFollowerMissesNothingAcrossAReconnect(t *testing.T) {
	hosts := startMesh(t, 2)
	marks := hosts[0].follow(t, url.Values{"follow": {"true"}, "filter": {"host.h2.drained"}})
	n, seen := int64(0), int64(0)
	next := func() error {
		select {
		case got := <-marks:
			if seen != 0 && got != seen+1 {
				t.Fatalf("mark %d follows %d", got, seen)
			}
			seen = got
		default:
		}
		if seen == 0 || seen < n {
			return fmt.Errorf("%d of %d", seen, n)
		}
		return nil
	}
	waittest.For(t, "following", func() error {
		n++
		hosts[1].mark(n)
		if next(); seen == 0 {
			return errors.New("nothing comes")
		}
		return nil
	})
	waittest.For(t, "all marks", next)
	for range 2 {
		hosts[1].stop(t)
		hosts[1].run(t)
		waittest.For(t, "up", func() error {
			if memberOf(hosts[1].agent) == nil {
				return errors.New("not yet")
			}
			return nil
		})
		for range 5 {
			n++
			hosts[1].mark(n)
		}
		waittest.For(t, "all marks", next)
	}
}

func TestEventFollowerMissesNothingBetweenPages(t *testing.T) {
	h := startHost(t, "h2", nil)
	h.init(t)
	const count = 200 // 4 MB, which is more than a page
	for n := range count {
		memberOf(h.agent).events.emit(eventlog.New(eventlog.AppSubject("web", "0"), events.AppReady{Version: fmt.Sprintf("%020000d", n)}))
	}
	n := 0
	err := h.Stream(t.Context(), "/v1/events", url.Values{"follow": {"true"}, "since": {"1h"}, "app": {"web"}}, func(line []byte) bool {
		if !bytes.Contains(line, fmt.Appendf(nil, `"%020000d"`, n)) {
			t.Fatalf("event %d is %.200s", n, line)
		}
		n++
		return n < count
	})
	if err != nil || n != count {
		t.Errorf("%d of %d events: %v", n, count, err)
	}
}

// A follower without a start time receives only new events.
func TestEventFollowerGetsOnlyNewEvents(t *testing.T) {
	h := startHost(t, "h2", nil)
	h.init(t)
	const past = 5
	for n := range int64(past) {
		h.mark(n + 1)
	}
	for range 20 {
		marks := h.follow(t, url.Values{"follow": {"true"}, "filter": {"host.h2.drained"}})
		waittest.For(t, "a mark", func() error {
			h.mark(past + 1)
			select {
			case got := <-marks:
				if got <= past {
					t.Fatalf("mark %d was made before", got)
				}
				return nil
			default:
				return errors.New("nothing comes")
			}
		})
	}
}

// An agent that has just started has yet to find the other hosts. It still answers requests for
// events, and sends a follower no past events.
func TestJustRestartedAgentServesEventsAndReplaysNoneToFollowers(t *testing.T) {
	hosts := startMesh(t, 2)
	hosts[0].mark(1)
	hosts[1].mark(2)
	marks := url.Values{"filter": {"host.h2.drained"}}
	for range 2 {
		hosts[0].stop(t)
		hosts[0].run(t)
		var missing []string
		n := 0
		head := func(h http.Header) { missing = h.Values(wire.HeaderMissing) }
		err := hosts[0].StreamWithHeader(t.Context(), "/v1/events", marks, head, func([]byte) bool { n++; return true })
		if err != nil || n != 2 && len(missing) == 0 {
			t.Errorf("%d of 2 marks, missing %q, %v", n, missing, err)
		}
	}
	drained := eventlog.New(eventlog.HostSubject("h2"), events.HostDrained{})
	drained.Revision = 1000 // so that it comes after the leader's event of the join
	memberOf(hosts[1].agent).events.emit(drained)
	hosts[0].stop(t)
	hosts[0].run(t)
	var why api.Why
	err := hosts[0].Get(t.Context(), "/v1/why/h2", nil, &why)
	if err != nil || len(why.Missing) == 0 && !slices.ContainsFunc(why.Events, func(e events.Event) bool { return e.Source == "/hosts/h2" }) {
		t.Errorf("why h2 is as it is: %+v, %v", why, err)
	}
	hosts[0].stop(t)
	hosts[0].run(t)
	news := hosts[0].follow(t, url.Values{"follow": {"true"}, "filter": marks["filter"]})
	seen := map[int64]bool{}
	waittest.For(t, "news of both", func() error {
		for i, h := range hosts {
			if memberOf(h.agent) != nil {
				h.mark(11 + int64(i))
			}
		}
		for len(news) > 0 {
			got := <-news
			if seen[got] = true; got < 11 {
				t.Fatalf("mark %d was made before", got)
			}
		}
		if len(seen) < 2 {
			return fmt.Errorf("heard %v", seen)
		}
		return nil
	})
}

// TestEventStreamReportsItsStartPosition: a follower whose stream breaks before the first
// event goes on from there.
func TestEventStreamReportsItsStartPosition(t *testing.T) {
	h := startHost(t, "h2", nil)
	h.init(t)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var begins string
	q := url.Values{"follow": {"true"}, "filter": {"host.h2.drained"}}
	head := func(hd http.Header) { begins = hd.Get(wire.HeaderSeq); cancel() }
	h.StreamWithHeader(ctx, "/v1/local/events", q, head, func([]byte) bool { return true })
	h.mark(7) // during the break
	q.Set("after", begins)
	var got []string
	q.Del("follow")
	err := h.Stream(t.Context(), "/v1/local/events", q, func(line []byte) bool { got = append(got, string(line)); return true })
	if err != nil || len(got) != 1 {
		t.Errorf("behind %q: %v, %v", begins, got, err)
	}
	q.Set("after", "999999") // of a recorder that lost its tail
	q.Set("follow", "true")
	sctx, over := context.WithTimeout(t.Context(), 10*time.Second)
	defer over()
	h.StreamWithHeader(sctx, "/v1/local/events", q, func(http.Header) { h.mark(8) }, func([]byte) bool { over(); return false })
	if sctx.Err() == context.DeadlineExceeded {
		t.Error("a follower from beyond the end waits for ever")
	}
}

// TestLeaveRequestOfAHostReachesTheLeader: a host's request to leave reaches the leader, and the answer comes back.
func TestLeaveRequestOfAHostReachesTheLeader(t *testing.T) {
	hosts := startMesh(t, 3)
	web := sleeper("web", 3)
	web.Update.HealthyFor = intent.Duration(100 * time.Millisecond)
	hosts[0].apply(t, web)
	hosts[0].awaitReady(t, "web", 3)
	for _, h := range []*host{hosts[2], hosts[0]} { // the second may lead
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()
		if err := h.Post(ctx, "/v1/leave", nil, nil, nil); err != nil {
			t.Fatal(err)
		}
	}
	st := hosts[1].awaitReady(t, "web", 3)
	for _, c := range st.Copies {
		if c.Host != "h2" {
			t.Errorf("copy %s is on %s", c.ID, c.Host)
		}
	}
}
