package client

import (
	"context"
	"errors"
	"iter"
	"net/http"
	"net/url"
	"sync"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// LogsOfApps is Logs for several apps, such as those of a project. Tail counts for each app, and Run does not apply.
func (c *Client) LogsOfApps(ctx context.Context, apps []string, o LogOptions) iter.Seq2[api.LogChunk, error] {
	o.Run = nil
	return func(yield func(api.LogChunk, error) bool) {
		if len(apps) == 0 {
			return
		}
		query := o.toQuery()
		query["also"] = apps[1:]
		asking, cancel := context.WithCancel(ctx)
		defer cancel()

		var accepted, ignored bool
		f := logFollower("/v1/logs/"+url.PathEscape(apps[0]), query, o)
		f.onHeader = func(h http.Header) {
			if ignored = len(apps) > 1 && h.Get(wire.HeaderApps) == ""; ignored {
				cancel()
			}
			accepted = accepted || !ignored
		}
		for chunk, err := range c.streamLogs(asking, f) {
			if !ignored && !yield(chunk, err) {
				return
			}
		}

		if ignored && accepted {
			yield(api.LogChunk{}, errors.New("follow logs: the stream broke off, and the host that answers now runs an earlier release; run the command again"))
		} else if ignored {
			c.mergeLogs(ctx, apps, o)(yield)
		}
	}
}

// mergeLogs is LogsOfApps with one request for each app, for an agent of 0.6. It ends at the first error, or when a followed
// stream ends.
func (c *Client) mergeLogs(ctx context.Context, apps []string, query LogOptions) iter.Seq2[api.LogChunk, error] {
	type item struct {
		chunk api.LogChunk
		err   error
	}
	return func(yield func(api.LogChunk, error) bool) {
		ctx, cancel := context.WithCancel(ctx)
		var reading sync.WaitGroup
		defer reading.Wait()
		defer cancel()

		streams := make([]chan *item, len(apps)) // a nil item marks the end of a stream
		for i, app := range apps {
			if streams[i] = streams[0]; i == 0 || !query.Follow {
				streams[i] = make(chan *item)
			}
			send := func(it *item) bool {
				select {
				case streams[i] <- it:
					return true
				case <-ctx.Done():
					return false
				}
			}
			reading.Go(func() {
				for chunk, err := range c.Logs(ctx, app, query) {
					if !send(&item{chunk, err}) {
						return
					}
				}
				send(nil)
			})
		}

		next := func(i int) *item {
			select {
			case it := <-streams[i]:
				return it
			case <-ctx.Done():
				return nil
			}
		}

		// Merge the apps' logs by timestamp, always yielding the oldest pending chunk. With --follow all apps write to a
		// single channel, so chunks pass through in order of arrival.
		heads := []*item{next(0)}
		for i := 1; i < len(apps) && !query.Follow; i++ {
			heads = append(heads, next(i))
		}
		for {
			first := 0
			for i, h := range heads {
				if h != nil && (heads[first] == nil || h.chunk.Time.Before(heads[first].chunk.Time)) {
					first = i
				}
			}
			if h := heads[first]; h == nil || !yield(h.chunk, h.err) || h.err != nil {
				return
			}
			heads[first] = next(first)
		}
	}
}
