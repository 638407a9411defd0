package mesh

import (
	"context"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
)

// LeaderContact tracks whether this host's reports reach a leader. When a long poll fails, its caller waits here until a report
// gets through again. That way only the report loop has to search for the leader. It is safe for concurrent use.
type LeaderContact struct {
	pace       AdaptiveTiming
	pollFailed chan struct{} // capacity 1; signalled when a long poll to a voter has failed

	mu             sync.Mutex
	reported       time.Time     // when a leader last received a report
	reportInterval time.Duration // the report interval that the leader set in its last answer
	restored       chan struct{} // closed at the next report that a leader receives
}

func newLeaderContact(pace AdaptiveTiming) *LeaderContact {
	return &LeaderContact{pace: pace, pollFailed: make(chan struct{}, 1), reportInterval: ReportEvery, restored: make(chan struct{})}
}

// RecordReportDelivered records that a leader has received a report of this host, directly or relayed. The argument is the reporting
// interval that the leader asked for.
func (c *LeaderContact) RecordReportDelivered(interval time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.reported, c.reportInterval = time.Now(), interval
	close(c.restored)
	c.restored = make(chan struct{})
}

// IsRecent reports whether this host is in contact with a leader: the last answer is recent enough for the host not to
// count as silent.
func (c *LeaderContact) IsRecent() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return !c.reported.IsZero() && IsReportRecent(NormalizeReportAge(time.Since(c.reported), c.reportInterval))
}

// DiscountReportInterval takes the time since the leader last answered, and subtracts the part that is normal in a large mesh, where hosts
// report less often. For example, with reports every 10 s instead of the usual 2 s, it subtracts 8 s.
func (c *LeaderContact) DiscountReportInterval(sinceLastAnswer time.Duration) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return max(sinceLastAnswer-(c.reportInterval-ReportEvery), 0)
}

// LongPollTimeout returns how long a blocking read should wait for a change.
func (c *LeaderContact) LongPollTimeout() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return AssignmentsWait / ReportEvery * c.reportInterval
}

// LongPollFailed returns a channel that is signalled when a long poll to a voter has failed. The report loop then sends its next
// report early, to find out whether the leader is still there.
func (c *LeaderContact) LongPollFailed() <-chan struct{} { return c.pollFailed }

// AwaitRetry pauses before a failed long poll is retried. It waits at least minWait. It then keeps waiting until this host
// is in contact with the leader again, up to a limit that grows with the number of hosts.
func (c *LeaderContact) AwaitRetry(ctx context.Context, minWait time.Duration) {
	c.mu.Lock()
	restored := c.restored
	c.mu.Unlock()
	wakeup.Send(c.pollFailed)
	longest := time.After(sleep.Jitter(min(c.pace.ScaleByHostCount(retryLastPerHost), 2*maxRetry)))
	select {
	case <-ctx.Done():
	case <-time.After(minWait):
	}
	select {
	case <-ctx.Done():
	case <-restored:
	case <-longest:
	}
}
