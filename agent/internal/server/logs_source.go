package server

import (
	"cmp"
	"context"
	"errors"
	"net/url"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/workload/output"
)

// How many pages of past output are read for one client at a time: in all, and from one host.
const (
	maxPageReads        = 8
	maxPageReadsPerHost = 2
)

// logPlace is a copy on a host that has its output.
type logPlace struct {
	topology.CopyStatus // only ID and Host count

	app string
	end string // the cursor at the end of the output when the client asked; empty if unknown
}

// logSource is the position of a merge in the past output of one place.
type logSource struct {
	logPlace
	read  logReader
	query url.Values

	after   string       // the cursor of the last chunk that the merge has taken
	refused bool         // the host has sent an error in place of output
	page    logPage      // has the next chunks
	coming  chan logPage // gets the page behind page; nil unless that is being read
}

// logPage is a part of the output of a source.
type logPage struct {
	chunks []api.LogChunk
	taken  int  // how many chunks the merge has taken
	size   int  // the share of logBudget that the chunks hold
	first  bool // no output comes before the page
	more   bool // output may follow
	err    error

	// A page that exceeds the budget is dropped, and read again when its turn has come.
	dropped bool
	begins  time.Time // the time of the first dropped chunk
}

// dropLastLine removes the chunks that take a full page beyond its limit, unless no whole line comes before them.
func (p *logPage) dropLastLine() (freed int) {
	for i, c := range slices.Backward(p.chunks[:len(p.chunks)-1]) {
		if freed += logChunkSize(p.chunks[i+1]); output.EndsWithWholeLine(c.Data) {
			p.chunks, p.size, p.more, p.err = slices.Delete(p.chunks, i+1, len(p.chunks)), p.size-freed, true, nil
			return freed
		}
	}
	return 0
}

// logPager reads the pages of all sources of one client, within logBudget.
type logPager struct {
	asked   time.Time
	limit   int
	held    atomic.Int64 // the size of the pages in memory
	reads   chan struct{}
	hosts   map[string]*logHost
	running sync.WaitGroup

	streak     int // the size of the chunks that the merge has taken from last in a row
	last       *logSource
	willRewind bool // the only page of a source stays in memory
}

type logHost struct {
	reads  chan struct{}
	failed atomic.Pointer[error] // one timeout is enough for all copies of a host
}

func newLogPager(sources []*logSource, asked time.Time) *logPager {
	p := &logPager{asked: asked, limit: logPageLimit(len(sources)), reads: make(chan struct{}, maxPageReads), hosts: map[string]*logHost{}}
	for _, src := range sources {
		if p.hosts[src.Host] == nil {
			p.hosts[src.Host] = &logHost{reads: make(chan struct{}, maxPageReadsPerHost)}
		}
	}
	return p
}

// rewind moves a source to its beginning. A source with only one page is not read again.
func (p *logPager) rewind(ctx context.Context, src *logSource) {
	if src.after, src.page.taken = "", 0; !src.page.first {
		p.readAhead(ctx, src, "", p.limit)
	}
}

// awaitNextTime returns the time of the next chunk of a source. It reports false if the source has ended.
func (p *logPager) awaitNextTime(src *logSource) (time.Time, bool) {
	page := &src.page
	if page.taken == len(page.chunks) && src.coming != nil {
		*page, src.coming = <-src.coming, nil
	}
	if page.taken < len(page.chunks) {
		return page.chunks[page.taken].Time, true
	}
	return page.begins, page.dropped
}

// takeChunk returns the next chunk of a source. It reports false if a dropped page has no chunk at the second read.
func (p *logPager) takeChunk(ctx context.Context, src *logSource) (api.LogChunk, bool) {
	page := &src.page
	if page.dropped {
		if *page = p.readPage(ctx, src, src.after, p.limit, true); len(page.chunks) == 0 {
			return api.LogChunk{}, false
		}
	}

	c := page.chunks[page.taken]
	page.taken++
	src.after, src.refused = cmp.Or(c.Next, src.after), c.Error != ""
	if p.last != src {
		p.last, p.streak = src, 0
	}
	p.streak += logChunkSize(c)

	left := len(page.chunks) - page.taken
	if page.more && src.coming == nil && left <= 1 { // a copy that has written alone for a while needs fewer requests
		p.readAhead(ctx, src, page.chunks[len(page.chunks)-1].Next, max(p.limit, min(p.streak/2, maxLogPage)))
	}
	if left == 0 && (!p.willRewind || page.more || !page.first || p.held.Load() > logBudget) {
		p.held.Add(-int64(page.size))
		*page = logPage{err: page.err}
	}
	return c, true
}

// readAhead begins to read the page behind the cursor, for src.coming.
func (p *logPager) readAhead(ctx context.Context, src *logSource, after string, limit int) {
	coming := make(chan logPage, 1)
	src.coming = coming
	p.running.Go(func() { coming <- p.readPage(ctx, src, after, limit, false) })
}

// readPage reads the page behind the cursor. Of a page that is due, the part within the limit is kept also beyond the budget.
func (p *logPager) readPage(ctx context.Context, src *logSource, after string, limit int, due bool) logPage {
	host := p.hosts[src.Host]
	for _, reads := range []chan struct{}{host.reads, p.reads} {
		reads <- struct{}{} // each read ends with ctx
		defer func() { <-reads }()
	}

	page, q := logPage{first: after == ""}, queryAt(src.query, p.asked)
	if after != "" {
		q.Set("after", after)
	}
	if ctx.Err() != nil {
		return page
	}
	if err := host.failed.Load(); err != nil {
		page.err = *err
		return page
	}
	page.more, page.err = src.read.readPage(ctx, q, limit, func(c api.LogChunk) bool {
		page.chunks, page.size = append(page.chunks, c), page.size+logChunkSize(c)
		return true
	})
	if err := page.err; errors.Is(err, errNoAnswer) {
		host.failed.Store(&err)
	}
	if page.more { // an error has no cursor, and ends the output
		last := page.chunks[len(page.chunks)-1].Next
		page.more = page.err == nil && last != "" && last != q.Get("until")
	}

	switch {
	case p.held.Add(int64(page.size)) <= logBudget || page.size == 0:
	case !due:
		p.held.Add(-int64(page.size))
		return logPage{dropped: true, begins: page.chunks[0].Time}
	case page.size > limit:
		p.held.Add(-int64(page.dropLastLine()))
	}
	return page
}
