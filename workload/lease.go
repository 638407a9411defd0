package workload

import (
	"context"
	"syscall"
	"time"
)

// Lease allows the one copy of a singleton to run until a deadline on this host's CLOCK_BOOTTIME. A driver runs such a
// copy below a keeper: a process separate from the agent that stops the copy when the lease expires, even if the agent
// has died.
type Lease struct {
	// Token is the fencing token: the log index of the grant, GANGLION_TOKEN in
	// the copy's environment. Later grants have higher ones.
	Token uint64 `json:"token"`
	// Deadline is the time since boot at which the copy is killed. All its processes are gone within the kill allowance
	// (K) after that.
	Deadline time.Duration `json:"deadline"`
	// Fence is how long before Deadline the stop signal is sent: the stop rule's
	// grace, at most MaxFence.
	Fence time.Duration `json:"fence"`
	// Signal is the stop signal of the copy's StopRule.
	Signal syscall.Signal `json:"signal"`
}

// MaxFence is the longest grace period that a copy gets when its lease expires. The full grace of its stop rule applies
// only to requested stops.
const MaxFence = 3 * time.Second

// Live reports whether more than Fence of the lease is left at now, on CLOCK_BOOTTIME.
// With less, a new copy would be stopped at once.
func (l Lease) Live(now time.Duration) bool { return now < l.Deadline-l.Fence }

// Leased is implemented by the Handle of a copy under a lease. Its methods may be called
// from any goroutine.
type Leased interface {
	// Extend moves the deadline, and returns once the keeper has accepted it or ctx ends.
	// It fails without effect for an earlier deadline, another token or an ended keeper.
	Extend(ctx context.Context, token uint64, deadline time.Duration) error
	// Lease returns the lease as the keeper holds it now.
	Lease() Lease
}

// fencedReason is the status text of a copy whose lease has expired.
const fencedReason = "its lease ended; waiting for it to be renewed"
