package main

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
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

// newKey makes an idempotency key.
func newKey() string { return rand.Text() }

// watch follows the status of all apps, or of one, over restarts of the agent
// and changes of the leader. The first next answers at once, each later one
// when something may have changed.
type watch struct {
	client     *api.Client
	app        string // empty: all
	cursor     string
	retryLimit time.Duration // for how long reads are tried again; 0: not
	renews     bool          // progress resets the timeout
	// pauses reports whether the wait is for something that ends by a rule of its app, such as
	// stop.grace. The timeout stands still meanwhile. Nil: never.
	pauses func(topology.AppStatus) bool
}

// next returns the status, of one app as a list of one. A missing app is an error with
// api.CodeNotFound.
func (w *watch) next(ctx context.Context) ([]topology.AppStatus, error) {
	var since time.Time
	for {
		list, err := w.read(ctx)
		if err == nil || ctx.Err() != nil || !transient(err) {
			return list, err
		}
		if since.IsZero() {
			since = time.Now()
		}
		if time.Since(since) >= w.retryLimit {
			return nil, err
		}
		if !pause.For(ctx, retryPause) {
			return nil, err
		}
	}
}

// read is one read, blocking if there is a cursor.
func (w *watch) read(ctx context.Context) ([]topology.AppStatus, error) {
	query := url.Values{}
	if w.app != "" {
		query.Set("app", w.app)
	}
	if w.cursor == "" {
		return w.get(ctx, query)
	}
	query.Set("after", w.cursor)
	short, cancel := context.WithTimeout(ctx, longPoll)
	defer cancel()
	list, err := w.get(short, query)
	if err != nil && short.Err() != nil && ctx.Err() == nil {
		query.Del("after")
		return w.get(ctx, query)
	}
	return list, err
}

func (w *watch) get(ctx context.Context, query url.Values) (list []topology.AppStatus, err error) {
	var head http.Header
	if w.app == "" {
		head, err = w.client.GetWithHeader(ctx, "/v1/status", query, &list)
	} else {
		var one topology.AppStatus
		head, err = w.client.GetWithHeader(ctx, "/v1/status", query, &one)
		list = []topology.AppStatus{one}
	}
	if err != nil {
		return nil, err
	}
	w.cursor = head.Get(api.HeaderCursor)
	return list, nil
}

// transient reports whether a failed read may succeed in a moment: the agent
// restarts, or a leader is being elected.
func transient(err error) bool {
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

// verdict is the result of one check of an awaited condition.
type verdict struct {
	done bool
	fail error  // the condition can no longer be met
	wait string // the reason to keep waiting, in one line
	mark string // changes between two checks if there was progress

	stableFor time.Duration // for how long it must stay done before it counts
	shortfall error         // with done: the part of the request that cannot be met
	note      string        // a message to print at once, while the wait goes on
}

// outcome returns the error with which the wait ends, if any.
func (v verdict) outcome() error {
	if v.fail != nil {
		return v.fail
	}
	return v.shortfall
}

// onceStable withholds done until it has lasted for v.stableFor. since tracks when done was
// first seen, and is zero otherwise.
func (v verdict) onceStable(since *time.Time) verdict {
	switch {
	case !v.done || v.stableFor == 0:
		*since = time.Time{}
		return v
	case since.IsZero():
		*since = time.Now()
	case time.Since(*since) >= v.stableFor:
		return v
	}
	v.done = false
	return v
}

// await follows app until judge says that it is done or has failed, or timeout
// passes. A judge is given nil when there is no such app.
func (c *cli) await(ctx context.Context, w *watch, timeout time.Duration, judge func([]topology.AppStatus) verdict) error {
	limit, cancel := context.WithCancel(ctx)
	defer cancel()
	timer := newCountdown(timeout, cancel)
	defer timer.pause(true)
	p := &progress{c: c}
	defer p.end()
	last, printed := verdict{wait: "nothing is known yet"}, ""
	var since time.Time
	for {
		list, err := w.next(limit)
		switch {
		case isCode(err, api.CodeNotFound):
			list = nil
		case ctx.Err() != nil:
			return fmt.Errorf("interrupted; the committed change goes on (ganglion status)")
		case limit.Err() != nil:
			if last.wait == "" && last.outcome() != nil { // the verdict was done, but not yet stable
				return last.outcome()
			}
			return fmt.Errorf("not done after %s: %s", timeout, last.wait)
		case err != nil:
			return err
		}
		before := last.mark
		if last = judge(list).onceStable(&since); w.renews && last.mark != before {
			timer.reset(timeout)
		}
		timer.pause(w.pauses != nil && slices.ContainsFunc(list, w.pauses))
		if last.done || last.fail != nil {
			return last.outcome()
		}
		if last.note != "" && last.note != printed {
			p.end()
			fmt.Fprintln(c.errs, last.note)
			printed = last.note
		}
		p.show(last.wait)
		// A fast stream of changes must not become a fast stream of reads.
		if w.cursor == "" || isCode(err, api.CodeNotFound) {
			pause.For(limit, retryPause)
		}
	}
}

// notSteadyLine describes an app that is not steady: its ready count, and the state of its
// rollout or of its first unready copy.
func notSteadyLine(st topology.AppStatus) string {
	parts := []string{fmt.Sprintf("%s is %s, %d of %d ready", st.App, st.State, st.Ready, st.Want)}
	if st.State == topology.AppRolling && st.Why != "" {
		return parts[0] + ": " + oneLine(st.Why) + unreadyNewCopy(st)
	}
	for _, cp := range st.Copies {
		if !cp.Ready || cp.Version != st.Version {
			parts = append(parts, copyLine(cp))
			break
		}
	}
	if len(parts) == 1 && st.Why != "" {
		parts = append(parts, oneLine(st.Why))
	}
	return strings.Join(parts, ": ")
}

// unreadyNewCopy returns a suffix with the reason why a running copy of the declared version is
// not ready, or "".
func unreadyNewCopy(st topology.AppStatus) string {
	for _, cp := range st.Copies {
		if cp.Version == st.Version && cp.State == topology.CopyRunning && !cp.Ready && cp.Why != "" {
			return "; " + copyLine(cp)
		}
	}
	return ""
}

func copyLine(cp topology.CopyStatus) string {
	if cp.Why != "" && (cp.State == topology.CopyFailed || cp.State == topology.CopyBackoff) {
		return oneLine(topology.CopyReason(cp.ID, cp.Host, cp.Why))
	}
	line := cp.ID
	if cp.Host != "" {
		line += " on " + cp.Host
	}
	line += " is " + string(cp.State)
	if cp.Why != "" {
		line += ": " + oneLine(cp.Why)
	}
	return line
}

// changed holds the last status seen under each key, to detect changes.
type changed map[string]string

func (seen changed) note(key string, v any) bool {
	b, err := json.Marshal(v)
	if err != nil || seen[key] == string(b) {
		return false
	}
	seen[key] = string(b)
	return true
}
