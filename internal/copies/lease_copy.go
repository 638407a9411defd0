package copies

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// copyLease ties one copy of a singleton to the lease of its app. The runner records here which lease token the copy runs
// under, so that the Manager renews that lease and does not give it back.
type copyLease struct {
	id    workload.CopyID
	clock func() (boot string, up time.Duration)
	log   *slog.Logger

	mu      *sync.Mutex // the Manager's mutex; guards the fields below
	held    *heldLeases
	token   uint64          // token of the lease under which the copy runs or is starting; 0 if none
	leased  workload.Leased // handle of the instance that runs under the lease; nil if the copy does not run
	fencing bool            // the copy is being killed: its lease may have expired while the host was suspended
}

// acquire returns the lease to start a singleton under, and counts the copy as running
// from then on. It returns nil if no lease is valid for long enough.
func (c *copyLease) acquire(rule workload.StopRule) *workload.Lease {
	boot, now := c.clock()
	c.mu.Lock()
	defer c.mu.Unlock()
	l, ok := c.held.validLease(c.id.App, boot)
	until, known := c.held.deadlines[c.id.App]
	lease := workload.Lease{Token: l.Token, Deadline: until, Fence: min(rule.Grace, l.Fence), Signal: rule.Signal}

	// Starting can be slow on a busy host, and the lease could expire before the start completes. So if less than half of
	// the lease is left, wait for the next renewal.
	if !ok || !known || !lease.Live(now) || until-now < l.Hold/2 {
		return nil
	}
	c.token = l.Token
	return &lease
}

// latestDeadline returns the latest deadline of the lease with this token, or 0 if the app no
// longer has that lease.
func (c *copyLease) latestDeadline(token uint64) time.Duration {
	boot, _ := c.clock()
	c.mu.Lock()
	defer c.mu.Unlock()
	if l, ok := c.held.validLease(c.id.App, boot); !ok || l.Token != token {
		return 0
	}
	return c.held.deadlines[c.id.App]
}

// forwardMissedLeaseRenewal gives a newly started singleton the latest deadline of its lease. The lease may have been
// renewed while the copy was starting. Without this, the copy could be killed at the old deadline before the next renewal
// arrives.
func (c *copyLease) forwardMissedLeaseRenewal(ctx context.Context, h workload.Leased) {
	lease := h.Lease()
	if until := c.latestDeadline(lease.Token); until > lease.Deadline {
		if err := h.Extend(ctx, lease.Token, until); err != nil {
			c.log.Debug("extend the lease of a copy that was just started", "copy", c.id.String(), "error", err)
		}
	}
}

// isLive reports whether a lease is valid now.
func (c *copyLease) isLive(l *workload.Lease) bool {
	_, now := c.clock()
	return l.Live(now)
}

// trackInstance records the instance that runs under the lease; nil means none.
func (c *copyLease) trackInstance(h workload.Handle) {
	leased, _ := h.(workload.Leased)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.leased, c.token, c.fencing = leased, 0, false
	if leased != nil {
		c.token = leased.Lease().Token
	}
}

// wasFenced reports whether Fence has just killed the copy.
func (c *copyLease) wasFenced() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.fencing
}
