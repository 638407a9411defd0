package network

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/wire/names"
)

const (
	fileFormat = 1
	// saveGap is the minimum time between two writes of the table to disk. A large mesh has a large table that changes all
	// the time, so the gap grows by saveGapPerHost for each host.
	saveGap        = time.Second
	saveGapPerHost = 10 * time.Millisecond
	// fetchRetry is the mean delay after a failed read. It does not grow, because a host needs the table at once when a
	// network partition ends.
	fetchRetry = 300 * time.Millisecond
	// oldLeaderRetry is the delay between reads if the leader runs a release that has no names table.
	oldLeaderRetry = 5 * time.Second
)

// Fetch long-polls the leader for the changes of the names table after a cursor.
type Fetch func(context.Context, names.Cursor) (names.Update, error)

// NamesTableCache is this host's copy of the names table, in memory and on disk. It is safe for
// concurrent use.
type NamesTableCache struct {
	path    string
	log     *slog.Logger
	changed chan struct{} // cap 1: signals to the Manager that the table has changed

	mu     sync.Mutex
	table  names.Table
	cursor names.Cursor // the table's position in the leader's updates; zero until a leader has sent one
}

// OpenNamesTableCache loads the table that an earlier agent saved at path.
func OpenNamesTableCache(path string, log *slog.Logger) (*NamesTableCache, error) {
	r := &NamesTableCache{path: path, log: log, changed: make(chan struct{}, 1)}
	err := durable.ReadOrQuarantine(path, fileFormat, &r.table, log, "service addresses stay as they are until a leader sends the names table")
	return r, err
}

// Table returns this host's current names table.
func (c *NamesTableCache) Table() names.Table {
	t, _ := c.read()
	return t
}

// Latest returns the table with its cursor.
func (c *NamesTableCache) Latest() (names.Table, names.Cursor) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.table, c.cursor
}

// read returns the table, and whether a leader has sent it since the agent started.
func (c *NamesTableCache) read() (t names.Table, current bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.table, c.cursor != names.Cursor{}
}

// followLeader applies the leader's changes until ctx ends.
func (c *NamesTableCache) followLeader(ctx context.Context, fetch Fetch, m mesh.Membership) {
	unsaved := make(chan struct{}, 1)
	var saving sync.WaitGroup
	defer saving.Wait()
	defer close(unsaved)
	saving.Go(func() {
		for range unsaved {
			c.save()
			sleep.For(ctx, max(saveGap, m.Pace.ScaleByHostCount(saveGapPerHost)))
		}
	})

	var cursor names.Cursor
	for ctx.Err() == nil {
		u, err := fetch(ctx, cursor)
		switch {
		case api.CodeOf(err) == api.CodeNotFound:
			sleep.For(ctx, oldLeaderRetry)
		case err != nil:
			c.log.Debug("read names table", "error", err)
			m.Router.Contact.AwaitRetry(ctx, sleep.Jitter(fetchRetry))
		case u.Cursor != cursor:
			cursor = u.Cursor
			if c.apply(u) {
				wakeup.Send(unsaved)
			}
		}
	}
}

// apply applies an update from the leader, and reports whether the table must be saved. Saving is skipped only if the table
// is empty both before and after.
func (c *NamesTableCache) apply(u names.Update) bool {
	defer wakeup.Send(c.changed)
	c.mu.Lock()
	defer c.mu.Unlock()
	had := len(c.table.Apps)
	c.table, c.cursor = c.table.Apply(u), u.Cursor
	return had+len(c.table.Apps) > 0
}

// save writes the table to disk. A failure only leaves an older table there, which the next agent uses just until a leader
// answers.
func (c *NamesTableCache) save() {
	data, err := durable.Marshal(fileFormat, c.Table())
	if err == nil {
		err = durable.Replace(c.path, data, 0o600)
	}
	if err != nil {
		c.log.Warn("save names table", "path", c.path, "error", err)
	}
}
