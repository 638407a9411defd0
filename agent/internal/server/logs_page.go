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
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/wire"
	"github.com/ganglion-mesh/ganglion/internal/workload/output"
)

// An agent reads the output of a copy in pages: requests with a limit, which it continues by the cursor of the last chunk. So
// output waits for a slow client on disk, and not in queues and HTTP/2 windows.
const (
	// logBudget is the size of the pages that wait for one client.
	logBudget = 6 << 20
	// The least and the greatest limit of a page.
	minLogPage, maxLogPage = 1 << 10, 512 << 10
	// maxLineOverrun is how far a page goes beyond its limit to reach the end of a line.
	maxLineOverrun = 512 << 10
	// logChunkOverhead is the size of a chunk without its data. Hosts must agree on it; see logPageMeter.
	logChunkOverhead = 320
)

func logChunkSize(c api.LogChunk) int { return len(c.Data) + logChunkOverhead }

// logPageLimit returns the limit of a page, if the given number of copies share logBudget.
func logPageLimit(copies int) int {
	return min(max(logBudget/2/max(copies, 1), minLogPage), maxLogPage)
}

// logPageMeter finds the end of a page. A host ends an answer early only beyond the limit, so an answer within the limit is
// complete. The agent that asks measures too, because a host of 0.6 ignores the limit.
type logPageMeter struct {
	limit int    // 0 means no limit
	after string // the cursor at which the page begins
	size  int
}

// isRepeated reports whether the page before has had the chunk: a read goes back to the start of an unfinished line with a secret.
func (m *logPageMeter) isRepeated(c api.LogChunk) bool { return m.after != "" && c.Next == m.after }

// add counts a chunk, and reports whether the page takes another one.
func (m *logPageMeter) add(c api.LogChunk) bool {
	if !m.isRepeated(c) {
		m.size += logChunkSize(c)
	}
	return !m.isFull() || !output.EndsWithWholeLine(c.Data) && m.size <= m.limit+maxLineOverrun
}

func (m *logPageMeter) isFull() bool { return m.limit > 0 && m.size > m.limit }

// logReader passes the output of one copy on one host that a query selects to yield, until that returns false.
type logReader func(ctx context.Context, q url.Values, yield func(api.LogChunk) bool) error

// readPage passes one page to yield. It reports whether the page is full, so that more output may follow.
func (read logReader) readPage(ctx context.Context, q url.Values, limit int, yield func(api.LogChunk) bool) (full bool, err error) {
	page := logPageMeter{limit: limit, after: q.Get("after")}
	err = read(ctx, queryWith(q, "limit", strconv.Itoa(limit)), func(c api.LogChunk) bool {
		return page.isRepeated(c) || yield(c) && page.add(c)
	})
	return page.isFull(), err
}

// queryAt returns the query that selects the same output now as q did at the time asked.
func queryAt(q url.Values, asked time.Time) url.Values {
	age, err := intent.ParseDuration(q.Get("since"))
	if err != nil {
		return maps.Clone(q)
	}
	return queryWith(q, "since", (age + time.Since(asked)).Round(time.Millisecond).String())
}

var errNoAnswer = errors.New("gives no answer")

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
		return fmt.Errorf("read output: host %s %w (ganglion hosts)", c.Host, errNoAnswer)
	}
	return err
}
