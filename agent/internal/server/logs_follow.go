package server

import (
	"context"
	"errors"
	"net/url"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

const (
	// locateEvery is the minimum time between two lookups of where an app's copies run, while a client follows their logs.
	locateEvery = time.Second

	// maxWaitingStreams is how many streams of copies may wait for the client. Further ones close, and are then behind.
	maxWaitingStreams = 8
	// maxCatchingUp is how many streams that are behind may open at a time. Such a turn ends with the stream's page, or when the
	// host has not answered for turnAnswerTimeout, or has sent nothing more for turnIdleTimeout.
	maxCatchingUp     = 8
	turnAnswerTimeout = 250 * time.Millisecond
	turnIdleTimeout   = 20 * time.Millisecond
)

// logFollower passes new output to one client. Each copy has a stream, which is a page that waits for output.
type logFollower struct {
	past           *pastLogs
	sources        map[string]*logSource // those of past, by copyHostKey
	out            *lineWriter
	copies         atomic.Int64
	waiting, turns chan struct{}
}

func newLogFollower(past *pastLogs, out *lineWriter) *logFollower {
	f := &logFollower{
		past: past, sources: map[string]*logSource{}, out: out,
		waiting: make(chan struct{}, maxWaitingStreams), turns: make(chan struct{}, maxCatchingUp),
	}
	for _, src := range past.sources {
		src.page.chunks = nil
		f.sources[copyHostKey(src.CopyStatus)] = src
	}
	return f
}

// followLogs streams the new output of the copies of apps, and follows copies that move.
func (a *outputAPI) followLogs(ctx context.Context, apps []*locatedApp, f *logFollower) {
	var reading sync.WaitGroup
	defer reading.Wait()
	for _, app := range apps {
		f.copies.Add(int64(len(app.copies)))
	}
	for _, app := range apps {
		reading.Go(func() {
			known := map[string]bool{}
			for ctx.Err() == nil {
				for _, c := range app.copies {
					if place := copyHostKey(c); c.Host != "" && !known[place] {
						known[place] = true
						reading.Go(func() { a.followCopy(ctx, c, f) })
					}
				}
				before := len(app.copies)
				a.awaitNewLocations(ctx, app)
				f.copies.Add(int64(len(app.copies) - before))
			}
		})
	}
}

// awaitNewLocations waits a while for a change of an app's status, and updates its copies.
func (a *outputAPI) awaitNewLocations(ctx context.Context, app *locatedApp) {
	wait := locateEvery
	// Only a leader returns a cursor. Without a leader each lookup has to ask all hosts, so poll less often.
	if app.cursor == "" {
		wait = locateTimeout
	}
	if !sleep.For(ctx, wait) {
		return
	}
	if copies, cursor, err := a.locateCopies(ctx, app.AppCopies, app.cursor); err == nil {
		app.copies, app.cursor = copies, cursor
	}
}

// followCopy forwards a copy's output from one host while that host is in the mesh. It reconnects after each interruption.
func (a *outputAPI) followCopy(ctx context.Context, c topology.CopyStatus, f *logFollower) {
	var retry sleep.Backoff
	broken := false // true once the client has been notified of the current interruption
	q, behind := f.startOf(c)
	for ctx.Err() == nil {
		m, ok := gossip.Find(a.pool.Members(), c.Host)
		err := errors.New("read output: gossip does not know host " + c.Host)
		if ok {
			before := q.Get("after")
			behind, err = f.forwardPage(ctx, q, behind, func(ctx context.Context, q url.Values, onStart func(), yield func(api.LogChunk) bool) error {
				return streamOutput(ctx, a.connections.ClientForMember(m), c, q, onStart, yield)
			})
			if q.Get("after") != before {
				retry.Reset()
				broken = false
			}
			if behind && err == nil {
				continue
			}
		}

		if err != nil && !broken && ctx.Err() == nil {
			broken = true
			f.out.putJSON(api.LogChunk{Copy: c.ID, Host: c.Host, Error: err.Error()})
		}
		if !ok || m.Status == gossip.StatusLeft || !retry.Wait(ctx) {
			return
		}
	}
}

// startOf returns the query for the new output of a copy, and whether that may have piled up while past output was sent.
func (f *logFollower) startOf(c topology.CopyStatus) (q url.Values, behind bool) {
	q = queryWith(logQueryForCopy(f.past.query, c), "follow", "true")
	src := f.sources[copyHostKey(c)]
	if src == nil {
		return q, false
	}
	if src.after != "" {
		q.Set("after", src.after)
	}
	if src.page.err == nil && !src.refused {
		q.Del("tail") // all further lines are new
	}
	return q, src.page.err == nil
}

// logStream is a logReader that calls onStart when the host begins its answer.
type logStream func(ctx context.Context, q url.Values, onStart func(), yield func(api.LogChunk) bool) error

// forwardPage passes one page of a copy to the client, and advances the cursor in q. A copy that is behind first waits for its
// turn. The result reports whether the copy is behind now.
func (f *logFollower) forwardPage(ctx context.Context, q url.Values, behind bool, stream logStream) (stillBehind bool, err error) {
	endTurn := func() { <-f.turns }
	var idle *time.Timer // runs while the stream has a turn and waits for its host
	holdTurn := func() bool { return idle != nil && idle.Stop() }
	if behind {
		f.turns <- struct{}{} // each turn ends with ctx
		idle = time.AfterFunc(turnAnswerTimeout, endTurn)
	}
	defer func() {
		if holdTurn() {
			endTurn()
		}
	}()

	read := logReader(func(ctx context.Context, q url.Values, yield func(api.LogChunk) bool) error {
		return stream(ctx, q, func() {
			if holdTurn() {
				idle.Reset(turnIdleTimeout)
			}
		}, yield)
	})
	full, err := read.readPage(ctx, queryAt(q, f.past.asked), logPageLimit(max(int(f.copies.Load()), maxWaitingStreams+maxCatchingUp)), func(c api.LogChunk) bool {
		if holdTurn() {
			defer idle.Reset(turnIdleTimeout)
		} else if q.Has("tail") && !q.Has("after") { // without a cursor, a later request would select other lines
			f.waiting <- struct{}{}
			defer func() { <-f.waiting }()
		} else {
			select {
			case f.waiting <- struct{}{}:
				defer func() { <-f.waiting }()
			default:
				stillBehind = true
				return false
			}
		}
		if c.Next != "" {
			q.Set("after", c.Next)
		}
		return f.out.putJSON(c)
	})
	if stillBehind { // another request is of no use until the client reads on
		f.waiting <- struct{}{}
		<-f.waiting
	}
	return stillBehind || full, err
}
