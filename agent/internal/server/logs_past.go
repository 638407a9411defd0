package server

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"strconv"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/wire"
	"github.com/ganglion-mesh/ganglion/internal/workload/output"
)

// pastLogs reads the stored logs of several copies and merges them into one stream, ordered by timestamp.
type pastLogs struct {
	sources []*logSource
	tail    int // how many last lines of all copies together to send; 0 means all
	follow  bool
}

// logSource delivers the past output of one copy on one host. Few of its chunks are in memory at any time.
type logSource struct {
	copy   topology.CopyStatus // identifies the source by the copy's ID and Host
	read   func(ctx context.Context, yield func(api.LogChunk) bool) error
	chunks chan api.LogChunk
}

func newPastLogs(q url.Values) *pastLogs {
	tail, _ := strconv.Atoi(q.Get("tail")) // logOptions has already validated the parameter
	return &pastLogs{tail: tail, follow: q.Get("follow") == "true"}
}

func (p *pastLogs) add(c topology.CopyStatus, read func(ctx context.Context, yield func(api.LogChunk) bool) error) {
	p.sources = append(p.sources, &logSource{copy: c, read: read, chunks: make(chan api.LogChunk, 64)})
}

// pastLogs prepares to read the past output of copies from their hosts.
func (a *outputAPI) pastLogs(asked url.Values, copies []topology.CopyStatus) *pastLogs {
	q := maps.Clone(asked)
	p := newPastLogs(q)
	q.Del("follow")
	for _, c := range copies {
		if c.Host == "" {
			continue
		}
		p.add(c, func(ctx context.Context, yield func(api.LogChunk) bool) error {
			m, ok := gossip.Find(a.pool.Members(), c.Host)
			if !ok {
				return errors.New("read output: gossip does not know host " + c.Host)
			}
			ctx, cancel := context.WithCancel(ctx)
			defer cancel()
			timeout := hostSearchTimeout
			if m.Status == gossip.StatusFailed {
				timeout = failedHostTimeout
			}
			late := time.AfterFunc(timeout, cancel) // limit the wait, because the merge needs the first chunk from every host
			return streamOutput(ctx, a.connections.ClientForMember(m), c, logQueryForCopy(q, c), func() { late.Stop() }, yield)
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
		p.add(topology.CopyStatus{ID: id.String(), Host: a.self.Name}, func(ctx context.Context, yield func(api.LogChunk) bool) error {
			return a.readOutput(ctx, id, opt, yield)
		})
	}
	out := newLineWriter(w)
	out.replay = true
	p.write(r.Context(), out)
}

// write writes the output of all sources, merged by time. It returns the position reached in each, and whether the
// client is still connected.
func (p *pastLogs) write(ctx context.Context, out *lineWriter) (next map[string]string, connected bool) {
	ctx, cancel := context.WithCancel(ctx)
	var reading sync.WaitGroup
	defer reading.Wait()
	defer cancel()
	for _, src := range p.sources {
		reading.Go(func() { p.read(ctx, src) })
	}

	next = map[string]string{}
	if p.tail <= 0 || len(p.sources) < 2 {
		return next, p.merge(next, func(c api.LogChunk) bool { return out.putJSON(c) })
	}

	var chunks []api.LogChunk
	p.merge(next, func(c api.LogChunk) bool {
		chunks = append(chunks, c)
		return true
	})
	return next, writeLastLogLines(chunks, p.tail, out)
}

// writeLastLogLines writes only the given number of lines from the end of the log, like tail -n. Chunks that report an error
// are always written.
func writeLastLogLines(chunks []api.LogChunk, lineCount int, out *lineWriter) bool {
	pieces := make([][]byte, len(chunks))
	for i, c := range chunks {
		pieces[i] = []byte(c.Data)
	}
	first, skip := output.FindStartOfLastLines(pieces, lineCount)
	for i, c := range chunks {
		if i == first {
			c.Data = c.Data[skip:]
		}
		if (i >= first || c.Error != "") && !out.putJSON(c) {
			return false
		}
	}
	return true
}

// read forwards the chunks of one source, followed by its error, if any.
func (p *pastLogs) read(ctx context.Context, src *logSource) {
	defer close(src.chunks)
	put := func(c api.LogChunk) bool {
		select {
		case src.chunks <- c:
			return true
		case <-ctx.Done():
			return false
		}
	}

	err := src.read(ctx, put)
	if err != nil && ctx.Err() == nil && !p.follow { // in follow mode, followCopy retries this host and reports the error
		put(api.LogChunk{Copy: src.copy.ID, Host: src.copy.Host, Error: err.Error()})
	}
}

// merge passes the chunks of all sources to yield, by time, until all have ended or yield
// returns false. It stores the position of each source in next.
func (p *pastLogs) merge(next map[string]string, yield func(api.LogChunk) bool) bool {
	heads := map[*logSource]api.LogChunk{}
	for _, src := range p.sources {
		if c, ok := <-src.chunks; ok {
			heads[src] = c
		}
	}

	for len(heads) > 0 {
		var first *logSource
		for _, src := range p.sources { // iterate over the slice, so that equal times keep the order of the copies
			if c, ok := heads[src]; ok && (first == nil || c.Time.Before(heads[first].Time)) {
				first = src
			}
		}
		c := heads[first]
		if c.Next != "" {
			next[copyHostKey(first.copy)] = c.Next
		}
		if !yield(c) {
			return false
		}
		if c, ok := <-first.chunks; ok {
			heads[first] = c
		} else {
			delete(heads, first)
		}
	}
	return true
}

// streamOutput streams a copy's log from its host. It calls onStart when the response begins, and yield for each chunk.
// A timeout or cancellation is turned into a readable "host gives no answer" error.
func streamOutput(ctx context.Context, host *wire.Client, c topology.CopyStatus, q url.Values, onStart func(), yield func(api.LogChunk) bool) error {
	wantsFiltered, unfiltered := wantsFilteredChunks(q), false
	err := host.StreamWithHeader(ctx, "/v1/local/logs/"+c.ID, q, func(http.Header) { onStart() }, func(line []byte) bool {
		var chunk api.LogChunk
		if json.Unmarshal(line, &chunk) != nil {
			return true // a broken connection leaves a partial line
		}
		unfiltered = wantsFiltered && chunk.Error == "" && !chunk.Filtered
		return !unfiltered && yield(chunk)
	})
	if unfiltered {
		return fmt.Errorf("host %s runs a release that cannot search output; upgrade it (ganglion upgrade)", c.Host)
	}
	if errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("read output: host %s gives no answer (ganglion hosts)", c.Host)
	}
	return err
}
