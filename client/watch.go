package client

import (
	"context"
	"errors"
	"iter"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

const (
	// readRetryLimit is for how long reads are tried again while the agent
	// restarts or the mesh has no leader.
	readRetryLimit = 20 * time.Second
	// longPollTimeout is how long one blocking read is waited for. The server's own wait is longer; a
	// short one here bounds the delay after a missed change.
	longPollTimeout = 5 * time.Second
	// shortPollTimeout replaces it while a wait depends on time alone, which wakes no blocking read.
	shortPollTimeout = 250 * time.Millisecond
	// retryPause is the delay between two attempts of a read.
	retryPause = 200 * time.Millisecond
)

// Watch yields the status of an app, or of all apps if app is empty. It yields once immediately, and again whenever the
// status may have changed. It retries for up to 20 s while the agent restarts or a leader is elected. After yielding an
// error it continues, until the caller leaves the loop or ctx is done.
func (c *Client) Watch(ctx context.Context, app string) iter.Seq2[[]AppStatus, error] {
	return func(yield func([]AppStatus, error) bool) {
		w := &statusWatch{client: c, app: app}
		for {
			list, err := w.next(ctx)
			if ctx.Err() != nil || !yield(list, err) {
				return
			}
			if (err != nil || w.cursor == "") && !sleep.For(ctx, time.Second) {
				return
			}
		}
	}
}

// statusWatch follows the status of all apps, or of one, across restarts of the agent and changes of the leader. The first
// call of next returns at once; each later call returns when something may have changed.
type statusWatch struct {
	client *Client
	app    string // the app to watch; empty: all apps
	source statusSource
	cursor string

	pollsOften bool // a blocking read ends after shortPollTimeout
}

// statusSource selects the status that a statusWatch reads.
type statusSource int

const (
	fromLeader      statusSource = iota
	withLostDeleted              // also lists a deleted app whose copies may run on hosts that are lost
	fromLocalHost                // only the copies of the agent's own host; it needs no leader
)

// next returns the next status, and retries transient errors. The status of a single app is a list of one. A missing app
// is an error with api.CodeNotFound.
func (w *statusWatch) next(ctx context.Context) ([]AppStatus, error) {
	var since time.Time
	for {
		list, err := w.poll(ctx)
		if err == nil || ctx.Err() != nil || !Transient(err) {
			return list, err
		}
		if since.IsZero() {
			since = time.Now()
		}
		if time.Since(since) >= readRetryLimit {
			return nil, err
		}
		if !sleep.For(ctx, retryPause) {
			return nil, err
		}
	}
}

// poll fetches the status once. With a cursor it blocks until a change, for at most longPollTimeout.
func (w *statusWatch) poll(ctx context.Context) ([]AppStatus, error) {
	if w.cursor == "" {
		return w.fetchAfter(ctx, "")
	}
	timeout := longPollTimeout
	if w.pollsOften {
		timeout = shortPollTimeout
	}
	short, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	list, err := w.fetchAfter(short, w.cursor)
	if err != nil && short.Err() != nil && ctx.Err() == nil {
		return w.fetchAfter(ctx, "")
	}
	return list, err
}

func (w *statusWatch) fetchAfter(ctx context.Context, after string) ([]AppStatus, error) {
	if w.source == fromLocalHost {
		return w.client.Local().Apps(ctx, w.app)
	}
	list, head, err := w.client.fetchStatus(ctx, queryOf("app", w.app, "after", after, "lost", flagText(w.source == withLostDeleted)))
	if err == nil {
		w.cursor = head.Get(wire.HeaderCursor)
	}
	return list, err
}

// Transient reports whether a failed call may succeed in a moment: the agent
// restarts, or a leader is being elected. A write with OutcomeUnknown may have been committed.
func Transient(err error) bool {
	if change, ok := errors.AsType[*ChangeError](err); err == nil || ok && change.Outcome != OutcomeUnknown {
		return false
	}
	var answer *api.Error
	if !errors.As(err, &answer) {
		return true // the connection broke
	}
	switch answer.Code {
	case api.CodeNoLeader, api.CodeNoMesh, api.CodeInternal, api.CodeUnknown:
		return true
	}
	return false
}
