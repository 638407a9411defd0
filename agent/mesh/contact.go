package mesh

import (
	"context"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/notify"
	"github.com/ganglion-mesh/ganglion/internal/pause"
)

// Contact records whether this host's reports reach a leader. Blocking reads follow it, so that
// one loop of a host searches for the leader and not three. It is safe for concurrent use.
type Contact struct {
	pace    Pace
	doubted chan struct{} // cap 1

	mu       sync.Mutex
	reported time.Time     // when a leader last received a report
	every    time.Duration // the heartbeat that was agreed then
	restored chan struct{} // closed at the next report that a leader receives
}

func newContact(pace Pace) *Contact {
	return &Contact{pace: pace, doubted: make(chan struct{}, 1), every: ReportEvery, restored: make(chan struct{})}
}

// Reported records that a leader has received a report of this host, directly or relayed, and
// expects the next one after every.
func (c *Contact) Reported(every time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.reported, c.every = time.Now(), every
	close(c.restored)
	c.restored = make(chan struct{})
}

// Holds reports whether the leader's last answer is recent enough for this host not to count as
// silent.
func (c *Contact) Holds() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return !c.reported.IsZero() && Reports(Silence(time.Since(c.reported), c.every))
}

// Overdue returns a time without an answer of the leader, less the part by which this host's
// heartbeat is longer than ReportEvery.
func (c *Contact) Overdue(silent time.Duration) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return max(silent-(c.every-ReportEvery), 0)
}

// ReadWait returns how long a blocking read should wait for a change.
func (c *Contact) ReadWait() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return AssignmentsWait / ReportEvery * c.every
}

// Doubted delivers a signal when a blocking read has failed, so that a report checks the leader
// before the next heartbeat.
func (c *Contact) Doubted() <-chan struct{} { return c.doubted }

// AwaitRetry waits after a failed blocking read: for least, and in a larger mesh also until a
// report gets through or the longest pause between retries is over.
func (c *Contact) AwaitRetry(ctx context.Context, least time.Duration) {
	c.mu.Lock()
	restored := c.restored
	c.mu.Unlock()
	notify.Send(c.doubted)
	longest := time.After(pause.Jitter(min(c.pace.PerHost(retryLastPerHost), 2*maxRetry)))
	select {
	case <-ctx.Done():
	case <-time.After(least):
	}
	select {
	case <-ctx.Done():
	case <-restored:
	case <-longest:
	}
}
