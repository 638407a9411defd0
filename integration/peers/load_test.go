//go:build linux

package peers

import (
	"context"
	"sync"
	"time"
)

const (
	relayPort    = 8000
	requestEvery = time.Second / 20
	slowAfter    = 900 * time.Millisecond  // a repeated SYN takes a second
	lateAfter    = 1500 * time.Millisecond // one repeated SYN has not been enough
	failedAfter  = 2 * time.Second
)

// load sends requests to the relays at a fixed rate, also while earlier ones hang.
type load struct {
	stop func() // waits for the open requests; the counts are then final

	mu           sync.Mutex
	failed, slow int
	late         int                    // the failed ones too
	badSeconds   map[time.Duration]bool // in which a failed request began
	lastFailure  time.Time
}

func (c *cluster) startLoad(hosts []*host) *load {
	ctx, cancel := context.WithTimeout(c.b.Context(), 2*patience)
	var requests sync.WaitGroup
	begun := time.Now()
	l := &load{stop: func() { cancel(); requests.Wait() }, badSeconds: map[time.Duration]bool{}, lastFailure: begun}
	c.b.Cleanup(l.stop)
	send := func(h *host) {
		sent := time.Now()
		answer := c.get(h, relayPort, "/one")
		l.mu.Lock()
		defer l.mu.Unlock()
		if answer == "" || time.Since(sent) > lateAfter {
			l.late++
		}
		if answer == "" {
			l.failed++
			l.badSeconds[sent.Sub(begun).Truncate(time.Second)], l.lastFailure = true, time.Now()
		} else if time.Since(sent) > slowAfter {
			l.slow++
		}
	}
	requests.Go(func() {
		// The first request waits too, so that a host that is lost at once has none under way. No side could save that one.
		for i, tick := 0, time.Tick(requestEvery); ctx.Err() == nil; i++ {
			<-tick
			requests.Go(func() { send(hosts[i%len(hosts)]) })
		}
	})
	return l
}

// calm reports whether the requests of the last seconds have succeeded.
func (l *load) calm() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return time.Since(l.lastFailure) > failedAfter+time.Second
}
