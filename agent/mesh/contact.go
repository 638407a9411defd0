package mesh

import (
	"context"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
)

// Contact records whether this host's reports reach a leader. Blocking reads wait on it after a failure, so that only
// the report loop searches for the leader. It is safe for concurrent use.
type Contact struct {
	pace    Pace
	doubted chan struct{} // capacity 1; signalled when a blocking read has failed

	mu       sync.Mutex
	reported time.Time     // when a leader last received a report
	every    time.Duration // the report interval that the leader set in its last answer
	restored chan struct{} // closed at the next report that a leader receives
}

func newContact(pace Pace) *Contact {
	return &Contact{pace: pace, doubted: make(chan struct{}, 1), every: ReportEvery, restored: make(chan struct{})}
}

// Reported records that a leader has received a report of this host, directly or relayed. every is the interval until the
// next report is due.
func (c *Contact) Reported(every time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.reported, c.every = time.Now(), every
	close(c.restored)
	c.restored = make(chan struct{})
}

// Holds reports whether this host is in contact with a leader: the last answer is recent enough for the host not to
// count as silent.
func (c *Contact) Holds() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return !c.reported.IsZero() && Reports(Silence(time.Since(c.reported), c.every))
}

// Overdue converts silent, the time since the leader last answered, for thresholds that assume a small mesh. It subtracts
// the amount by which this host's report interval exceeds ReportEvery.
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

// Doubted returns a channel that is signalled when a blocking read has failed, so that a report can check the leader
// before the next heartbeat.
func (c *Contact) Doubted() <-chan struct{} { return c.doubted }

// AwaitRetry waits before a failed blocking read is retried; least is the minimum wait. In a larger mesh it goes on waiting
// until a report reaches the leader, or the longest retry pause has passed.
func (c *Contact) AwaitRetry(ctx context.Context, least time.Duration) {
	c.mu.Lock()
	restored := c.restored
	c.mu.Unlock()
	wakeup.Send(c.doubted)
	longest := time.After(sleep.Jitter(min(c.pace.PerHost(retryLastPerHost), 2*maxRetry)))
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
