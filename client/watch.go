package client

import (
	"context"
	"errors"
	"iter"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/pause"
)

const (
	// readRetryLimit is for how long reads are tried again while the agent
	// restarts or the mesh has no leader.
	readRetryLimit = 20 * time.Second
	// longPoll is how long one blocking read is waited for. The server's own wait is longer; a
	// short one here bounds the delay after a missed change.
	longPoll = 5 * time.Second
	// retryPause is between two tries of a read.
	retryPause = 200 * time.Millisecond
)

// Watch yields the status of an app, or of all apps for "": at once, and then whenever it may
// have changed. It rides out a restart of the agent or an election of up to 20 s. It yields other
// errors and goes on, until the loop ends or ctx is done.
func (c *Client) Watch(ctx context.Context, app string) iter.Seq2[[]AppStatus, error] {
	return func(yield func([]AppStatus, error) bool) {
		w := &watch{client: c, app: app}
		for {
			list, err := w.next(ctx)
			if ctx.Err() != nil || !yield(list, err) {
				return
			}
			if (err != nil || w.cursor == "") && !pause.For(ctx, time.Second) {
				return
			}
		}
	}
}

// watch follows the status of all apps, or of one, over restarts of the agent
// and changes of the leader. The first next answers at once, each later one
// when something may have changed.
type watch struct {
	client *Client
	app    string // empty: all
	cursor string
}

// next returns the status, of one app as a list of one. A missing app is an error with
// api.CodeNotFound.
func (w *watch) next(ctx context.Context) ([]AppStatus, error) {
	var since time.Time
	for {
		list, err := w.read(ctx)
		if err == nil || ctx.Err() != nil || !Transient(err) {
			return list, err
		}
		if since.IsZero() {
			since = time.Now()
		}
		if time.Since(since) >= readRetryLimit {
			return nil, err
		}
		if !pause.For(ctx, retryPause) {
			return nil, err
		}
	}
}

// read is one read, blocking if there is a cursor.
func (w *watch) read(ctx context.Context) ([]AppStatus, error) {
	if w.cursor == "" {
		return w.get(ctx, "")
	}
	short, cancel := context.WithTimeout(ctx, longPoll)
	defer cancel()
	list, err := w.get(short, w.cursor)
	if err != nil && short.Err() != nil && ctx.Err() == nil {
		return w.get(ctx, "")
	}
	return list, err
}

func (w *watch) get(ctx context.Context, after string) ([]AppStatus, error) {
	list, cursor, err := w.client.StatusAfter(ctx, w.app, after)
	if err == nil {
		w.cursor = cursor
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
