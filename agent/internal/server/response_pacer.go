package server

import (
	"context"
	"time"

	"golang.org/x/time/rate"

	"github.com/ganglion-mesh/ganglion/agent/internal/control"
	"github.com/ganglion-mesh/ganglion/agent/internal/rights"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

const (
	// maxUnpaced is the number of responses per second that are never delayed. It is also the burst size.
	maxUnpaced = 100
	// Once the response rate exceeds maxUnpaced, each further response waits while more than 16 goroutines are queued for a
	// CPU. It checks that every millisecond, and goes ahead anyway after 10 checks.
	maxBacklog           = 16
	maxBacklogChecks     = 10
	backlogCheckInterval = time.Millisecond
)

// responsePacer spreads out the answers to a blocking read that every host makes, so that they do not overload this agent. One
// change can end thousands of such reads, and Go's scheduler would let Raft's heartbeats wait behind all of them.
type responsePacer struct {
	backlog func() int // returns the number of goroutines that wait for a CPU; see overload.RunnableGoroutines
	free    *rate.Limiter
	turn    chan struct{} // capacity 1; a lock that lets the delayed answers through one at a time
}

// withPacing wraps an operation so that bursts of its responses are spread out while the CPU is busy. Each wrapped operation has
// a separate rate limit.
func withPacing(op control.Bound, backlog func() int) control.Bound {
	p := &responsePacer{backlog: backlog, free: rate.NewLimiter(maxUnpaced, maxUnpaced), turn: make(chan struct{}, 1)}
	return control.Bound{Permission: op.Permission, Call: func(ctx context.Context, ctl *control.Control, caller rights.Caller, in control.Input) (any, error) {
		defer p.await(ctx)
		return op.Call(ctx, ctl, caller, in)
	}}
}

// await returns when an answer may be sent, or ctx has ended.
func (p *responsePacer) await(ctx context.Context) {
	if p.free.Allow() {
		return
	}
	select {
	case <-ctx.Done():
		return
	case p.turn <- struct{}{}:
	}
	for looks := 0; looks < maxBacklogChecks && p.backlog() > maxBacklog; looks++ {
		sleep.For(ctx, backlogCheckInterval)
	}
	<-p.turn
}
