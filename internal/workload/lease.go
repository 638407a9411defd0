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
	// Token is the fencing token: the Raft log index at which the lease was granted, so later grants have higher tokens. The
	// copy gets it as GANGLION_TOKEN.
	Token uint64 `json:"token"`
	// Deadline is when the lease expires and the copy is killed, as time since boot. The lease protocol allows a short
	// margin after that for all its processes to die: the kill allowance (K).
	Deadline time.Duration `json:"deadline"`
	// Fence is how long before Deadline the stop signal is sent. It is the app's stop grace period, capped at the
	// fence of the leader's lease. The full grace period applies only to requested stops.
	Fence time.Duration `json:"fence"`
	// Signal is the stop signal of the copy's StopRule.
	Signal syscall.Signal `json:"signal"`
}

// Live reports whether the lease has enough time left to start a copy; now is on CLOCK_BOOTTIME. With l.Fence or less left,
// a new copy would be stopped at once.
func (l Lease) Live(now time.Duration) bool { return now < l.Deadline-l.Fence }

// Leased is implemented by the Handle of a copy under a lease. Its methods may be called
// from any goroutine.
type Leased interface {
	// Extend moves the lease's deadline. It returns once the helper process that enforces the lease has accepted it, or ctx
	// ends. It fails without effect if the deadline is earlier than the current one, the token does not match, or the helper
	// has exited.
	Extend(ctx context.Context, token uint64, deadline time.Duration) error
	// Lease returns the lease, with the deadline that is currently being enforced.
	Lease() Lease
}

// fencedReason is the status text of a copy whose lease has expired.
const fencedReason = "its lease ended; waiting for it to be renewed"
