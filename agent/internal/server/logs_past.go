package server

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// pastLogs reads the stored logs of several copies and merges them into one stream, ordered by timestamp.
type pastLogs struct {
	query   url.Values
	asked   time.Time
	tail    int // how many last lines of all copies of an app together to send; 0 means all
	follow  bool
	sources []*logSource
	pager   *logPager
}

func newPastLogs(q url.Values) *pastLogs {
	tail, _ := strconv.Atoi(q.Get("tail")) // logOptions has already validated the parameter
	p := &pastLogs{query: url.Values{}, asked: time.Now(), tail: tail, follow: q.Get("follow") == "true"}
	maps.Copy(p.query, q)
	p.query.Del("follow")
	return p
}

func (p *pastLogs) add(place logPlace, read logReader) {
	q := logQueryForCopy(p.query, place.CopyStatus)
	if place.end != "" && q.Get("until") == "" { // otherwise the pages might never catch up with a copy that writes fast
		q.Set("until", place.end)
	}
	p.sources = append(p.sources, &logSource{logPlace: place, read: read, query: q})
}

// pastLogs prepares to read the past output of copies from their hosts.
func (a *outputAPI) pastLogs(asked url.Values, places []logPlace) *pastLogs {
	p := newPastLogs(asked)
	for _, place := range places {
		if place.Host == "" {
			continue
		}
		p.add(place, func(ctx context.Context, q url.Values, yield func(api.LogChunk) bool) error {
			m, ok := gossip.Find(a.pool.Members(), place.Host)
			if !ok {
				return errors.New("read output: gossip does not know host " + place.Host)
			}
			ctx, cancel := context.WithCancel(ctx)
			defer cancel()
			timeout := hostSearchTimeout
			if m.Status == gossip.StatusFailed {
				timeout = failedHostTimeout
			}
			late := time.AfterFunc(timeout, cancel) // limit the wait, because the merge needs the next chunk from every host
			defer late.Stop()
			return streamOutput(ctx, a.connections.ClientForMember(m), place.CopyStatus, q, func() { late.Stop() }, yield)
		})
	}
	return p
}

// getLocalAppLogs streams the stored logs of an app's copies on this host. It works without a leader.
func (a *outputAPI) getLocalAppLogs(w http.ResponseWriter, r *http.Request) {
	opt, err := logOptions(r.URL.Query())
	if err == nil && opt.Follow {
		err = api.Errorf(api.CodeInvalid, "logs: on one host, only a single copy can be followed")
	}
	if err != nil {
		wire.WriteError(w, err)
		return
	}

	p := newPastLogs(r.URL.Query())
	for _, id := range a.storedCopies(r.PathValue("app")) {
		place := logPlace{CopyStatus: topology.CopyStatus{ID: id.String(), Host: a.self.Name}, end: formatLogCursor(a.outputs.End(id))}
		p.add(place, func(ctx context.Context, q url.Values, yield func(api.LogChunk) bool) error {
			opt, err := logOptions(q)
			if err != nil {
				return err
			}
			return a.readOutput(ctx, id, opt, yield)
		})
	}
	out := newLineWriter(w)
	out.replay = true
	p.write(r.Context(), out)
}

// write writes the output of all sources, merged by time, and reports whether the client is still connected. Each source then has
// the position that it has reached.
func (p *pastLogs) write(ctx context.Context, out *lineWriter) (connected bool) {
	p.pager = newLogPager(p.sources, p.asked)
	defer p.pager.running.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	var excess map[*logSource]int
	if p.tail > 0 && len(p.sources) > 1 {
		excess = p.countExcessLines(ctx)
	}
	return p.merge(ctx, func(src *logSource, c api.LogChunk) bool {
		for excess[src] > 0 && c.Error == "" {
			var ended bool
			if _, c.Data, ended = strings.Cut(c.Data, "\n"); ended {
				excess[src]--
			}
			if c.Data == "" {
				return true
			}
		}
		return out.putJSON(c)
	})
}

// countExcessLines returns for each source how many of its lines come before the last p.tail lines of its app. Each source
// sends up to p.tail lines, which need not fit into memory together.
func (p *pastLogs) countExcessLines(ctx context.Context) map[*logSource]int {
	p.pager.willRewind = true
	defer func() { p.pager.willRewind = false }()
	excess, tails := map[*logSource]int{}, map[string]*lineTail{}
	p.merge(ctx, func(src *logSource, c api.LogChunk) bool {
		if tails[src.app] == nil {
			tails[src.app] = &lineTail{}
		}
		if tail := tails[src.app]; c.Data != "" {
			tail.addLines(src, c.Data)
			tail.moveExcessTo(excess, p.tail)
		}
		return true
	})
	for _, tail := range tails {
		if tail.unfinished {
			tail.moveExcessTo(excess, p.tail-1)
		}
	}
	return excess
}

// lineTail records which sources have written the last lines of an app.
type lineTail struct {
	runs       []lineRun // the oldest is first
	lines      int
	unfinished bool // a line without its end follows
}

type lineRun struct {
	source *logSource
	lines  int
}

func (t *lineTail) addLines(src *logSource, text string) {
	n := strings.Count(text, "\n")
	if len(t.runs) == 0 || t.runs[len(t.runs)-1].source != src {
		t.runs = append(t.runs, lineRun{source: src})
	}
	t.runs[len(t.runs)-1].lines += n
	t.lines, t.unfinished = t.lines+n, !strings.HasSuffix(text, "\n")
}

// moveExcessTo removes the oldest lines until keep are left, and counts them for their sources.
func (t *lineTail) moveExcessTo(excess map[*logSource]int, keep int) {
	for t.lines > keep {
		oldest := &t.runs[0]
		n := min(oldest.lines, t.lines-keep)
		excess[oldest.source] += n
		if t.lines, oldest.lines = t.lines-n, oldest.lines-n; oldest.lines == 0 {
			t.runs = t.runs[1:]
		}
	}
}

// merge passes the chunks of all sources to yield, from their beginning and by time, until all have ended or yield returns false.
// The error of a source follows its chunks at once.
func (p *pastLogs) merge(ctx context.Context, yield func(*logSource, api.LogChunk) bool) bool {
	for _, src := range p.sources {
		p.pager.rewind(ctx, src)
	}

	type head struct {
		time   time.Time
		source int
	}
	var heads []head // the oldest is last; equal times keep the order of the sources
	enqueue := func(i int) bool {
		src := p.sources[i]
		if at, ok := p.pager.awaitNextTime(src); ok {
			n, _ := slices.BinarySearchFunc(heads, head{at, i}, func(a, b head) int { return cmp.Or(b.time.Compare(a.time), b.source-a.source) })
			heads = slices.Insert(heads, n, head{at, i})
		} else if src.page.err != nil && ctx.Err() == nil && !p.follow { // a follower retries this host and reports the error
			return yield(src, api.LogChunk{Copy: src.ID, Host: src.Host, Error: src.page.err.Error()})
		}
		return true
	}
	for i := range p.sources {
		if !enqueue(i) {
			return false
		}
	}

	for len(heads) > 0 && ctx.Err() == nil {
		i := heads[len(heads)-1].source
		heads = heads[:len(heads)-1]
		if c, ok := p.pager.takeChunk(ctx, p.sources[i]); ok && !yield(p.sources[i], c) || !enqueue(i) {
			return false
		}
	}
	return ctx.Err() == nil
}
