package webui

import (
	"context"
	"net/url"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/internal/dashboard/overview"
	"github.com/ganglion-mesh/ganglion/internal/dashboard/watch"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
)

// linger is how long the mesh is still watched after the last browser tab has closed. Reloading the page or changing the
// event filter then needs no replay of the events.
const linger = 2 * time.Second

// feed watches the mesh while the dashboard is open in a browser. All tabs share one watch.
type feed struct {
	client         *client.Client
	write          bool
	viewersChanged chan struct{} // signalled when the number of viewers changes

	mu      sync.Mutex
	viewers int
	current *overview.Overview // nil: none yet
	changed chan struct{}      // closed when current is replaced
}

func newFeed(mesh *client.Client, write bool) *feed {
	return &feed{client: mesh, write: write, viewersChanged: make(chan struct{}, 1), changed: make(chan struct{})}
}

func (f *feed) run(ctx context.Context) {
	for f.awaitViewer(ctx, nil) {
		watching, stop := context.WithCancel(ctx)
		var done sync.WaitGroup
		done.Go(func() { watch.Run(watching, f.client, func(o overview.Overview) { f.publish(&o) }) })
		for f.awaitViewer(ctx, time.After(linger)) {
			select {
			case <-ctx.Done():
			case <-f.viewersChanged:
			}
		}
		stop()
		done.Wait()
		f.publish(nil)
		f.client.Close()
	}
}

// awaitViewer waits until a browser tab is open, and returns true. It returns false if limit fires or ctx ends first.
func (f *feed) awaitViewer(ctx context.Context, limit <-chan time.Time) bool {
	for ctx.Err() == nil {
		f.mu.Lock()
		open := f.viewers > 0
		f.mu.Unlock()
		if open {
			return true
		}
		select {
		case <-ctx.Done():
		case <-f.viewersChanged:
		case <-limit:
			return false
		}
	}
	return false
}

func (f *feed) addViewers(viewers int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.viewers += viewers
	wakeup.Send(f.viewersChanged)
}

func (f *feed) publish(o *overview.Overview) {
	f.mu.Lock()
	defer f.mu.Unlock()
	close(f.changed)
	f.current, f.changed = o, make(chan struct{})
}

// liveUpdate is one value of the /live stream.
type liveUpdate struct {
	update
	EventsRead bool `json:"events_read"` // an empty story means that nothing has happened
}

// streamOverview sends the overview to one browser tab: all of it first, then the changes. ?app= and ?host= filter the events.
func (f *feed) streamOverview(ctx context.Context, query url.Values, send func(liveUpdate) bool) {
	f.addViewers(1)
	defer f.addViewers(-1)

	sent, eventsRead := &pageState{write: f.write, app: query.Get("app"), host: query.Get("host")}, false
	for {
		f.mu.Lock()
		current, changed := f.current, f.changed
		f.mu.Unlock()
		if current != nil {
			u, differs := sent.diff(current)
			if read := current.Story != nil; read != eventsRead {
				eventsRead, differs = read, true
			}
			if differs && !send(liveUpdate{u, eventsRead}) {
				return
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
		}
	}
}
