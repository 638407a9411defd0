package services

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/agent/names"
	"github.com/ganglion-mesh/ganglion/internal/durable"
	"github.com/ganglion-mesh/ganglion/internal/notify"
	"github.com/ganglion-mesh/ganglion/internal/pause"
)

const (
	fileFormat = 1
	// saveGap is the least time between two writes of the table. A large mesh has a large table
	// that changes all the time, and waits saveGapPerHost for each host.
	saveGap        = time.Second
	saveGapPerHost = 10 * time.Millisecond
	// fetchRetry is the mean pause after a failed read. It does not grow, because a host needs
	// the table at once when a cut has healed.
	fetchRetry = 300 * time.Millisecond
	// unknownRetry is the pause if the leader is of a release without the table.
	unknownRetry = 5 * time.Second
)

// Fetch waits at the leader for the changes of the names table after a cursor.
type Fetch func(context.Context, names.Cursor) (names.Update, error)

// Replica is this host's copy of the names table, in memory and on disk. It is safe for
// concurrent use.
type Replica struct {
	path    string
	log     *slog.Logger
	changed chan struct{} // cap 1, for the Keeper

	mu    sync.Mutex
	table names.Table
	at    names.Cursor // of table; zero until a leader has sent it
}

// OpenReplica loads the table that an earlier agent saved at path.
func OpenReplica(path string, log *slog.Logger) (*Replica, error) {
	r := &Replica{path: path, log: log, changed: make(chan struct{}, 1)}
	err := durable.ReadOrSetAside(path, fileFormat, &r.table, log, "service addresses stay as they are until a leader sends the names table")
	return r, err
}

// Table returns the table.
func (r *Replica) Table() names.Table {
	t, _ := r.read()
	return t
}

// Latest returns the table with its cursor.
func (r *Replica) Latest() (names.Table, names.Cursor) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.table, r.at
}

// read also reports whether a leader has sent the table since the agent started.
func (r *Replica) read() (t names.Table, current bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.table, r.at != names.Cursor{}
}

// follow applies the leader's changes until ctx ends.
func (r *Replica) follow(ctx context.Context, fetch Fetch, m mesh.Membership) {
	unsaved := make(chan struct{}, 1)
	var saving sync.WaitGroup
	defer saving.Wait()
	defer close(unsaved)
	saving.Go(func() {
		for range unsaved {
			r.save()
			pause.For(ctx, max(saveGap, m.Pace.PerHost(saveGapPerHost)))
		}
	})
	var at names.Cursor
	for ctx.Err() == nil {
		u, err := fetch(ctx, at)
		switch {
		case api.CodeOf(err) == api.CodeNotFound:
			pause.For(ctx, unknownRetry)
		case err != nil:
			r.log.Debug("read names table", "error", err)
			m.Router.Contact.AwaitRetry(ctx, pause.Jitter(fetchRetry))
		case u.Cursor != at:
			at = u.Cursor
			if r.apply(u) {
				notify.Send(unsaved)
			}
		}
	}
}

// apply reports whether the table before or after the update has an app, and so must be saved.
func (r *Replica) apply(u names.Update) bool {
	defer notify.Send(r.changed)
	r.mu.Lock()
	defer r.mu.Unlock()
	had := len(r.table.Apps)
	r.table, r.at = r.table.Apply(u), u.Cursor
	return had+len(r.table.Apps) > 0
}

// save writes the table. After a failure the file is older than the table, which costs little:
// the next agent uses it only until a leader answers.
func (r *Replica) save() {
	data, err := durable.Marshal(fileFormat, r.Table())
	if err == nil {
		err = durable.Replace(r.path, data, 0o600)
	}
	if err != nil {
		r.log.Warn("save names table", "path", r.path, "error", err)
	}
}
