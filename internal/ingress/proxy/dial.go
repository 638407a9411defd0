package proxy

import (
	"context"
	"net"
	"time"
)

const (
	dialTimeout = 2 * time.Second // allows for one lost SYN
	// nextDialAfter is how long a request waits for a connection before it also dials a copy on another host.
	nextDialAfter = 250 * time.Millisecond
	// stickyDials is how often a sticky client's own copy is dialled before another, so that a lost packet costs no session.
	stickyDials = 4
	// avoidTime is how long a copy gets no requests after a failed dial, if others can take them. It exceeds dialTimeout, so
	// that only one request at a time waits for a dead host.
	avoidTime = 3 * time.Second
)

// dialError means that no byte of the request was sent.
type dialError struct{ error }

func (e dialError) Unwrap() error { return e.error }

// dial connects to the copy. It continues even if the client leaves; otherwise clients with short timeouts would keep a dead
// host from being detected.
func (e *endpoint) dial() (net.Conn, error) {
	ctx, cancel := context.WithTimeout(e.listed, dialTimeout)
	defer cancel()
	c, err := e.server.dial(ctx, "tcp", e.addr)
	if err != nil {
		e.avoid()
		return nil, dialError{err}
	}
	e.avoidUntil.Store(nil)
	return e.sockets.watch(c), nil
}

func (e *endpoint) avoid() { e.avoidUntil.Store(new(time.Now().Add(avoidTime))) }

// isAvoided reports whether a dial has failed within avoidTime.
func (e *endpoint) isAvoided(now time.Time) bool {
	until := e.avoidUntil.Load()
	return until != nil && now.Before(*until)
}

// allowRequest reports whether the endpoint may get a request. After a failed dial it admits none for avoidTime, and then one as a
// probe.
func (e *endpoint) allowRequest() bool {
	until := e.avoidUntil.Load()
	return until == nil || time.Now().After(*until) && e.avoidUntil.CompareAndSwap(until, new(time.Now().Add(avoidTime)))
}

// dialRace is a set of dials, of which a request uses the first that connects.
type dialRace struct {
	results chan dialResult
	over    chan struct{} // closed when the request has stopped waiting for a connection
	pending int
}

type dialResult struct {
	to   choice
	conn net.Conn
	err  error
}

func (r *dialRace) start(to choice) {
	r.pending++
	go func() {
		conn, err := to.dial()
		select {
		case r.results <- dialResult{to, conn, err}:
		case <-r.over:
			if err == nil {
				conn.Close()
			}
		}
	}()
}

// connectToFirstThatAnswers returns a connection and its copy. It dials the chosen copy, and after nextDialAfter also copies
// on other hosts. The request is not sent yet, so this is safe for each method.
func (e *exchange) connectToFirstThatAnswers(p *pool, first choice) (choice, *backendConn, error) {
	if kept := first.takeIdleConn(e.repeatable); kept != nil {
		return first, kept, nil
	}

	race := dialRace{results: make(chan dialResult), over: make(chan struct{})}
	defer close(race.over)
	race.start(first)
	tick := time.NewTicker(nextDialAfter)
	defer tick.Stop()

	for dials := 1; ; {
		select {
		case r := <-race.results:
			if r.err != nil {
				if race.pending--; race.pending == 0 {
					return first, nil, r.err
				}
				continue
			}
			if r.to.endpoint != first.endpoint {
				first.avoid() // until its dial succeeds after all
			}
			return r.to, newBackendConn(r.conn), nil

		case <-tick.C:
			if dials++; first.pinned && dials <= stickyDials {
				race.start(first)
			} else if next := e.nextCopy(p); e.isWorthADial(p, next) {
				e.tried = append(e.tried, next.backend)
				race.start(next)
			} else if !e.joinQueue() {
				return first, nil, errQueueFull
			}

		case <-e.request.Context().Done():
			return first, nil, e.request.Context().Err()
		}
	}
}

// isWorthADial reports whether a copy should be dialled too: it must run on another host, and be no outlier.
func (e *exchange) isWorthADial(p *pool, next choice) bool {
	if next.backend == nil || e.hasTriedHostOf(next.backend) {
		return false
	}
	_, isOutlier := p.verdictOn(next.backend, time.Now())
	return !isOutlier
}
