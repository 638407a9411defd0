package mesh

import (
	"context"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
)

// Contact tracks whether this host's reports reach a leader. When a long poll fails, its caller waits here until a report
// gets through again. That way only the report loop has to search for the leader. It is safe for concurrent use.
type Contact struct {
	pace    Pace
	doubted chan struct{} // capacity 1; signalled when a long poll to a voter has failed

	mu       sync.Mutex
	reported time.Time     // when a leader last received a report
	every    time.Duration // the report interval that the leader set in its last answer
	restored chan struct{} // closed at the next report that a leader receives
}

func newContact(pace Pace) *Contact {
	return &Contact{pace: pace, doubted: make(chan struct{}, 1), every: ReportEvery, restored: make(chan struct{})}
}

// Reported records that a leader has received a report of this host, directly or relayed. The argument is the reporting
// interval that the leader asked for.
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

// Overdue takes the time since the leader last answered, and subtracts the part that is normal in a large mesh, where hosts
// report less often. For example, with reports every 10 s instead of the usual 2 s, it subtracts 8 s.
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

// Doubted returns a channel that is signalled when a long poll to a voter has failed. The report loop then sends its next
// report early, to find out whether the leader is still there.
func (c *Contact) Doubted() <-chan struct{} { return c.doubted }

// AwaitRetry pauses before a failed long poll is retried. It waits at least minWait. It then keeps waiting until this host
// is in contact with the leader again, up to a limit that grows with the number of hosts.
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
