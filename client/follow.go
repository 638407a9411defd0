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
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

const (
	// replayWindow is the overlap that is requested again when a long-running stream reconnects. The overlap catches lines
	// that some hosts delivered late.
	replayWindow = time.Hour
	// minReplayMargin is the least time added to ?since= on a resume, to allow for the delay until the agent evaluates it.
	minReplayMargin = 2 * time.Second
)

// streamPosition tracks how far a followed stream was read.
type streamPosition[T any] interface {
	// advance records a value, and reports whether it is newer than all values recorded before.
	advance(T) bool
	// resume adds the position to the query of the next request.
	resume(url.Values)
}

// follower reads an endless stream over https. After a broken connection it requests the recent past again, and drops the
// values that it has already yielded.
type follower[T any] struct {
	agent    *wire.Client
	notify   func(string)
	label    string // names the stream in messages
	path     string
	query    url.Values
	parse    func([]byte) (T, error)
	onHeader func(http.Header) // optional; gets the header of each answer
	position streamPosition[T]
	// past is how far back in time the query reaches. A negative value means the whole history.
	past time.Duration

	from         time.Time     // a resumed request reaches back to this time; zero: to the beginning
	margin       time.Duration // extra time that a resumed request reaches back, to cover its own latency
	resumes      bool          // an agent has answered before, so the next request is a resume
	reportedLoss bool          // the user has been told that no host answers
}

// followStream is like streamLines, but resumes after a broken connection if the query has "follow" and the client uses https.
func followStream[T any](ctx context.Context, c *Client, onMissingHosts func([]string), f follower[T], start func() streamPosition[T]) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		conn, _ := c.connection() // streamLines reports the error
		if conn.remote == nil || !f.query.Has("follow") {
			if f.onHeader != nil {
				streamLinesWithHeader(ctx, c, f.path, f.query, f.onHeader, f.parse)(yield)
			} else {
				streamLines(ctx, c, f.path, f.query, onMissingHosts, f.parse)(yield)
			}
			return
		}
		f := f
		f.agent, f.notify, f.position, f.margin = conn.agent, c.cfg.NotifyHost, start(), minReplayMargin
		if f.past >= 0 {
			f.from = time.Now().Add(-f.past)
		}
		if err := f.run(ctx, yield); err != nil {
			yield(*new(T), err)
		}
	}
}

// run reads the stream, and reconnects after each break. It returns nil once yield has returned false.
func (f *follower[T]) run(ctx context.Context, yield func(T, error) bool) error {
	var retry sleep.Backoff
	for wanted := true; ; {
		began := time.Now()
		opened, err := f.readOnce(ctx, func(v T, err error) bool {
			wanted = yield(v, err)
			return wanted
		})
		switch {
		case !wanted:
			return nil
		case ctx.Err() != nil:
			return ctx.Err()
		// The stream broke after it had started. Always reconnect: a permanent error, such as a revoked token, will fail the
		// next request too.
		case opened:
			if time.Since(began) > minReplayMargin {
				retry.Reset()
			}
		case !f.resumes || !Transient(err):
			return err
		case !f.reportedLoss:
			f.reportedLoss = true
			f.notify(fmt.Sprintf("follow %s: %v; trying again", f.label, err))
		}
		if !retry.Wait(ctx) {
			return ctx.Err()
		}
	}
}

// readOnce requests the stream once, and yields its new values. opened reports whether an agent began the stream.
func (f *follower[T]) readOnce(ctx context.Context, yield func(T, error) bool) (opened bool, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	query, replays, asked, tooLate := f.query, f.resumes, time.Now(), false
	if replays {
		query = maps.Clone(query)
		query.Del("tail")
		if f.position.resume(query); !f.from.IsZero() {
			query.Set("since", (elapsedIncludingSleep(f.from) + f.margin).Round(time.Millisecond).String())
		}
	}

	head := func(h http.Header) {
		if opened { // this callback also runs for the HTTP trailers; ignore those
			return
		}
		if opened, f.resumes = true, true; f.onHeader != nil {
			f.onHeader(h)
		}
		took := time.Since(asked)
		if tooLate = replays && !f.from.IsZero() && took > f.margin; tooLate { // the agent answered so late that its replay may leave a gap; retry with more margin
			f.margin = 2 * took
			cancel()
		} else if f.margin = minReplayMargin; replays {
			f.reportedLoss = false
			f.notify("the stream of " + f.label + " broke off, and goes on from there")
		}
	}

	err = f.agent.StreamWithHeader(ctx, f.path, query, head, func(line []byte) bool {
		if tooLate {
			return false
		}
		v, err := f.parse(line)
		if err != nil {
			return !json.Valid(line) || yield(v, err) // ignore the partial line that a broken connection leaves
		}
		if time.Since(asked) > replayWindow {
			f.from = time.Now().Add(-replayWindow)
		}
		return !f.position.advance(v) && replays || yield(v, nil)
	})
	return opened, err
}

// elapsedIncludingSleep is time.Since that also counts the time for which this machine slept.
func elapsedIncludingSleep(t time.Time) time.Duration {
	return max(time.Since(t), time.Since(t.Round(0)))
}

// eventPosition holds how far the events of each host were read.
type eventPosition map[string]eventMark

// eventMark keeps a time as well as a sequence number, because the numbers can restart from zero, as when a host rejoins
// the mesh.
type eventMark struct {
	seq  uint64
	time time.Time
}

func (p eventPosition) advance(e Event) bool {
	m := p[e.Source]
	isNew := e.Seq > m.seq || e.Time.After(m.time)
	if m.seq = max(e.Seq, m.seq); e.Time.After(m.time) {
		m.time = e.Time
	}
	p[e.Source] = m
	return isNew
}

func (eventPosition) resume(url.Values) {}

// logPosition holds the cursor of the last chunk of each copy, keyed by copy and host.
type logPosition map[string]string

// advance takes each chunk as new, because the agent resumes behind the cursors.
func (p logPosition) advance(c api.LogChunk) bool {
	if c.Next != "" { // a chunk with an error has no cursor
		p[c.Copy+" "+c.Host] = c.Next
	}
	return true
}

func (p logPosition) resume(query url.Values) {
	for key, next := range p {
		query.Add("resume", key+" "+next)
	}
}
