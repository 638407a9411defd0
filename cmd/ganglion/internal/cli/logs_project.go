package cli

import (
	"context"
	"iter"
	"sync"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
)

// logsOfApps yields the output of several apps: past output in the order of writing, and followed
// output as it arrives. It ends at the first error, or when a followed stream ends.
func logsOfApps(ctx context.Context, mesh *client.Client, apps []string, query client.LogOptions) iter.Seq2[api.LogChunk, error] {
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
				for chunk, err := range mesh.Logs(ctx, app, query) {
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
