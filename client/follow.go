package client

import (
	"context"
	"encoding/json"
	"fmt"
	"iter"
	"maps"
	"net/http"
	"net/url"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/pause"
)

const (
	// replayWindow is how far before its last line a stream is read again. It covers hosts whose
	// lines came late.
	replayWindow = time.Hour
	// leastMargin allows for the time until an agent reads ?since=.
	leastMargin = 2 * time.Second
)

// position is how far a followed stream was read.
type position[T any] interface {
	// advance records a value, and reports whether it lies behind all that were recorded.
	advance(T) bool
	// resume adds the position to the query of the next request.
	resume(url.Values)
}

// follower reads a stream without an end from the mesh ports. After a break it asks for the past
// again, and drops the values that it has yielded.
type follower[T any] struct {
	agent  *api.Client
	notify func(string)
	what   string // is followed, for people
	path   string
	query  url.Values
	parse  func([]byte) (T, error)
	at     position[T]
	// past is how far back the query reaches. It is negative for all of the past.
	past time.Duration

	from    time.Time     // a later request reaches back to this time; zero: to the beginning
	margin  time.Duration // and so much further
	resumes bool          // an agent has answered before
	lost    bool          // the user knows that no host answers
}

// follow is stream for a query with follow. Only a stream from the mesh ports is resumed.
func follow[T any](ctx context.Context, c *Client, missing func([]string), f follower[T], start func() position[T]) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		conn, _ := c.connection() // stream reports the error
		if conn.remote == nil || !f.query.Has("follow") {
			stream(ctx, c, f.path, f.query, missing, f.parse)(yield)
			return
		}
		f := f
		f.agent, f.notify, f.at, f.margin = conn.agent, c.cfg.NotifyHost, start(), leastMargin
		if f.past >= 0 {
			f.from = time.Now().Add(-f.past)
		}
		if err := f.run(ctx, yield); err != nil {
			yield(*new(T), err)
		}
	}
}

// run returns nil once yield has returned false.
func (f *follower[T]) run(ctx context.Context, yield func(T, error) bool) error {
	var retry pause.Backoff
	for wanted := true; ; {
		began := time.Now()
		opened, err := f.read(ctx, func(v T, err error) bool {
			wanted = yield(v, err)
			return wanted
		})
		switch {
		case !wanted:
			return nil
		case ctx.Err() != nil:
			return ctx.Err()
		case opened: // the next request shows whether the cause lasts, also for a denial
			if time.Since(began) > leastMargin {
				retry.Reset()
			}
		case !f.resumes || !Transient(err):
			return err
		case !f.lost:
			f.lost = true
			f.notify(fmt.Sprintf("follow %s: %v; trying again", f.what, err))
		}
		if !retry.Wait(ctx) {
			return ctx.Err()
		}
	}
}

// read makes one request. opened reports whether an agent began the stream.
func (f *follower[T]) read(ctx context.Context, yield func(T, error) bool) (opened bool, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	query, replays, asked, tooLate := f.query, f.resumes, time.Now(), false
	if replays {
		query = maps.Clone(query)
		query.Del("tail")
		if f.at.resume(query); !f.from.IsZero() {
			query.Set("since", (elapsed(f.from) + f.margin).Round(time.Millisecond).String())
		}
	}
	head := func(http.Header) {
		if opened { // these are the trailers
			return
		}
		opened, f.resumes = true, true
		took := time.Since(asked)
		if tooLate = replays && !f.from.IsZero() && took > f.margin; tooLate { // the replay would begin after f.from
			f.margin = 2 * took
			cancel()
		} else if f.margin = leastMargin; replays {
			f.lost = false
			f.notify("the stream of " + f.what + " broke off, and goes on from there")
		}
	}
	err = f.agent.StreamWithHeader(ctx, f.path, query, head, func(line []byte) bool {
		if tooLate {
			return false
		}
		v, err := f.parse(line)
		if err != nil {
			return !json.Valid(line) || yield(v, err) // a break leaves a part of a line
		}
		if time.Since(asked) > replayWindow {
			f.from = time.Now().Add(-replayWindow)
		}
		return !f.at.advance(v) && replays || yield(v, nil)
	})
	return opened, err
}

// elapsed is time.Since that also counts the time for which this machine slept.
func elapsed(t time.Time) time.Duration { return max(time.Since(t), time.Since(t.Round(0))) }

// mark is the greatest offsets and the latest time of one source. A source whose offsets start
// again, as a host does that joins anew, still advances in time.
type mark struct {
	offsets [2]uint64
	time    time.Time
}

// advance records a value of the source, and reports whether it is new.
func (m *mark) advance(a, b uint64, at time.Time) bool {
	isNew := a > m.offsets[0] || b > m.offsets[1] || at.After(m.time)
	if m.offsets = [2]uint64{max(a, m.offsets[0]), max(b, m.offsets[1])}; at.After(m.time) {
		m.time = at
	}
	return isNew
}

// eventPosition holds a mark for each host.
type eventPosition map[string]mark

func (p eventPosition) advance(e Event) bool {
	m := p[e.Source]
	isNew := m.advance(e.Seq, 0, e.Time)
	p[e.Source] = m
	return isNew
}

func (eventPosition) resume(url.Values) {}

// logPosition holds a place for each copy and host.
type logPosition map[string]logPlace

type logPlace struct {
	mark        // for agents of earlier releases, which ignore ?resume=
	next string // of the last chunk
}

func (p logPosition) advance(c api.LogChunk) bool {
	var stdout, stderr uint64
	if _, err := fmt.Sscanf(c.Next, "%d,%d", &stdout, &stderr); err != nil { // a chunk with an error has no place
		return true
	}
	key := c.Copy + " " + c.Host
	place := p[key]
	if !place.advance(stdout, stderr, c.Time) {
		return false
	}
	place.next = c.Next
	p[key] = place
	return true
}

func (p logPosition) resume(query url.Values) {
	for key, place := range p {
		query.Add("resume", key+" "+place.next)
	}
}
