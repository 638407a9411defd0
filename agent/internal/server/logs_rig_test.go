package server

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/output"
)

// logClient is the client of a request for logs. It passes each chunk to read, which may stall.
type logClient struct {
	t    testing.TB
	read func(api.LogChunk)
}

func (logClient) Header() http.Header { return http.Header{} }
func (logClient) WriteHeader(int)     {}
func (logClient) Flush()              {}

func (c logClient) Write(line []byte) (int, error) {
	var chunk api.LogChunk
	if err := json.Unmarshal(line, &chunk); err != nil {
		c.t.Error(err)
	}
	c.read(chunk)
	return len(line), nil
}

func placeOf(app string, n int, host string) logPlace {
	return logPlace{CopyStatus: topology.CopyStatus{ID: workload.CopyID{App: app, N: n}.String(), Host: host}, app: app}
}

// storedChunks is the output of a copy on a host that ignores the limit of a page. Cursors count chunks.
type storedChunks struct {
	count int
	chunk func(i int) (at time.Time, data string)
	reads *atomic.Int64
}

func (s storedChunks) reader(place logPlace) logReader {
	return func(_ context.Context, q url.Values, yield func(api.LogChunk) bool) error {
		var after output.Cursor
		if err := parseLogCursor(q, "after", &after); err != nil {
			return err
		}
		if s.reads != nil {
			s.reads.Add(1)
		}
		for i := int(after.Stdout); i < s.count; i++ {
			at, data := s.chunk(i)
			if !yield(api.LogChunk{Copy: place.ID, Host: place.Host, Time: at, Data: data, Next: fmt.Sprintf("%d,0", i+1)}) {
				break
			}
		}
		return nil
	}
}

func lineOf(size int) string { return strings.Repeat("x", size-1) + "\n" }
