package server

import (
	"bytes"
	"context"
	"errors"
	"math"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/internal/rights"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/eventlog"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// This file merges the past events of several hosts. It fetches them in pages, because a stream that waits for a slow client
// would hold a full HTTP/2 window of 4 MiB for each host.

const (
	// sourceOpenTimeout is how long a host may take to begin sending a page.
	sourceOpenTimeout = 15 * time.Second
	// eventPagesBudget is the size of one page of all hosts together. A reader holds two pages of each host.
	eventPagesBudget = 3 << 20
)

// eventPageBytes returns the size of one host's page. A page ends with the event that fills it.
func eventPageBytes(hosts int) int { return max(1, eventPagesBudget/max(1, hosts)) }

// eventLine is an encoded event.
type eventLine struct {
	time time.Time
	json []byte
}

// eventSource delivers the past events of one host for merging. The client sets the pace.
type eventSource struct {
	member    gossip.Member
	selection eventlog.Selection
	rights    topology.Rights // of the client
	pageBytes int

	open   chan bool // gets one value: true if the host has begun to answer, false if it failed
	pages  chan []eventLine
	broken bool // the events were cut short; valid only once pages is closed
}

func newEventSource(m gossip.Member, selection eventlog.Selection, has topology.Rights, pageBytes int) *eventSource {
	return &eventSource{member: m, selection: selection, rights: has, pageBytes: pageBytes, open: make(chan bool, 1), pages: make(chan []eventLine)}
}

// read sends a host's stored events to src.pages, and closes that channel when they end or ctx is cancelled.
func (src *eventSource) read(ctx context.Context, client *wire.Client, query url.Values) {
	defer close(src.pages)
	query, opened := queryWith(query, "max_bytes", strconv.Itoa(src.pageBytes)), false
	first, err := src.fetchPage(ctx, client, query, func() {
		opened = true
		src.open <- true
	})
	switch {
	case !opened:
		src.open <- false
	case err != nil:
		src.broken = src.send(ctx, first.lines)
	default:
		src.broken = src.sendPages(ctx, client, query, first) != nil
	}
}

// sendPages sends a host's first page, and fetches and sends the later ones.
func (src *eventSource) sendPages(ctx context.Context, client *wire.Client, query url.Values, page eventPage) (err error) {
	// A host answers a position beyond its end with its newest sequence number. Stop there, or a slow client of a busy host
	// would never finish.
	var end eventPage
	if page.full {
		end, err = src.fetchPage(ctx, client, queryWith(query, "after", strconv.Itoa(math.MaxInt)), func() {})
	}

	for src.send(ctx, page.lines) {
		if err != nil || !page.full || page.last >= end.after {
			return err
		}
		after := page.last
		page, err = src.fetchPage(ctx, client, queryWith(query, "after", strconv.FormatUint(after, 10)), func() {})
		if err == nil && (page.after != after || page.full && page.last <= after) {
			return errors.New("the host's sequence of events has changed")
		}
	}
	return ctx.Err()
}

func (src *eventSource) send(ctx context.Context, lines []eventLine) bool {
	select {
	case src.pages <- lines:
		return true
	case <-ctx.Done():
		return false
	}
}

// eventPage is one answer of a host.
type eventPage struct {
	lines       []eventLine // those that the client gets
	after, last uint64      // sequence numbers: before the page, and of its last event
	full        bool        // more events may follow
}

// fetchPage requests events once. A host of 0.6 ignores the parameters app and max_bytes, so it applies both itself too.
func (src *eventSource) fetchPage(ctx context.Context, client *wire.Client, query url.Values, onOpen func()) (page eventPage, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	late := time.AfterFunc(sourceOpenTimeout, cancel)
	defer late.Stop()

	size := 0
	err = client.StreamWithHeader(ctx, "/v1/local/events", query, func(h http.Header) {
		if late.Stop() { // false for the trailers too
			page.after, _ = strconv.ParseUint(h.Get(wire.HeaderSeq), 10, 64) // sendPages notices a wrong position
			onOpen()
		}
	}, func(line []byte) bool {
		if !src.selection.MayMatch(line) {
			return true
		}
		if e, err := events.Parse(line); err == nil {
			page.last = e.Seq
			if rights.MemberMaySendEvent(src.member, e) {
				page.lines = src.appendIfWanted(page.lines, e, line)
			}
		}
		size += len(line)
		page.full = size >= src.pageBytes
		return !page.full
	})
	return page, err
}

// appendIfWanted appends an event that the client has selected and may see. line is the event's JSON, or nil.
func (src *eventSource) appendIfWanted(lines []eventLine, e events.Event, line []byte) []eventLine {
	if !src.selection.Match(e) || !rights.MaySeeEvent(src.rights, e) {
		return lines
	}
	// A worker's JSON is not passed on, because another parser might read other values from it than were checked.
	if line != nil && !mesh.IsWorker(src.member) {
		return append(lines, eventLine{e.Time, bytes.Clone(line)})
	}
	if line, err := e.MarshalJSON(); err == nil {
		lines = append(lines, eventLine{e.Time, line})
	}
	return lines
}

// mergeEvents passes the events of all sources to yield, earliest first, until all have ended or yield returns false.
func mergeEvents(sources []*eventSource, yield func(line []byte) bool) bool {
	type head struct {
		lines []eventLine
		from  *eventSource
	}
	refill := func(h *head) bool {
		for more := true; more && len(h.lines) == 0; {
			h.lines, more = <-h.from.pages
		}
		return len(h.lines) > 0
	}
	var heads []head
	for _, src := range sources {
		if h := (head{from: src}); refill(&h) {
			heads = append(heads, h)
		}
	}

	for len(heads) > 0 {
		first := 0
		for i, h := range heads {
			if h.lines[0].time.Before(heads[first].lines[0].time) {
				first = i
			}
		}
		h := &heads[first]
		if !yield(h.lines[0].json) {
			return false
		}
		if h.lines = h.lines[1:]; !refill(h) {
			heads = slices.Delete(heads, first, first+1)
		}
	}
	return true
}

// lineBatcher joins the lines of past events into few writes, because a write costs more than encoding an event.
type lineBatcher struct {
	out     *lineWriter
	pending []byte
}

const lineBatchBytes = 60 << 10

// put adds a line. Like flush, it returns false if the client has disconnected.
func (b *lineBatcher) put(line []byte) bool {
	b.pending = append(append(b.pending, line...), '\n')
	return len(b.pending) < lineBatchBytes || b.flush()
}

func (b *lineBatcher) flush() bool {
	lines := bytes.TrimSuffix(b.pending, []byte("\n"))
	b.pending = b.pending[:0]
	return len(lines) == 0 || b.out.put(lines)
}
