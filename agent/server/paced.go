package server

import (
	"context"
	"net/http"
	"time"

	"golang.org/x/time/rate"

	"github.com/ganglion-mesh/ganglion/internal/pause"
)

const (
	// unpaced answers go out at once: in a burst, and in each second.
	unpaced = 100
	// Any further answer waits while more than maxBacklog goroutines wait for a processor, but at
	// most maxLooks times lookEvery after the answer before it.
	maxBacklog = 16
	maxLooks   = 10
	lookEvery  = time.Millisecond
)

// pacer sends the answers of a blocking read that every host does no faster than this agent can
// handle them. One change can end thousands of such reads, and Go's scheduler would let Raft's
// heartbeats wait behind all of them.
type pacer struct {
	backlog func() int // see overload.Backlog
	free    *rate.Limiter
	turn    chan struct{} // cap 1: held by the next answer
}

// paced returns h with a pacer of its own.
func paced(h handler, backlog func() int) handler {
	p := &pacer{backlog: backlog, free: rate.NewLimiter(unpaced, unpaced), turn: make(chan struct{}, 1)}
	return func(r *http.Request, body []byte) (any, error) {
		defer p.await(r.Context())
		return h(r, body)
	}
}

// await returns when an answer may be sent, or ctx has ended.
func (p *pacer) await(ctx context.Context) {
	if p.free.Allow() {
		return
	}
	select {
	case <-ctx.Done():
		return
	case p.turn <- struct{}{}:
	}
	for looks := 0; looks < maxLooks && p.backlog() > maxBacklog; looks++ {
		pause.For(ctx, lookEvery)
	}
	<-p.turn
}
