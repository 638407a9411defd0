package leases

import (
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// LoanBook decides when spent rate-limit tokens become available again. The leader grants hosts such tokens for mesh-wide
// automatic actions, and this type records when it learned of each grant. It is not safe for concurrent use.
type LoanBook struct {
	seen map[loanKey]time.Duration
}

// loanKey identifies the timer of one grant of rate-limit tokens. When the host reports that it is done with the tokens, the
// key changes and a new timer starts. The rate-limit window then counts from that report, the latest moment at which a token
// can have been used.
type loanKey struct{ id, settled uint64 }

// TakeOffice restarts the timers of all token grants. A new leader calls it, because it does not know how old they are.
func (b *LoanBook) TakeOffice() { b.seen = nil }

// Look returns the IDs of the token grants that no longer count against the rate limit, in ascending order. It also starts a
// timer for each grant that it has not seen before.
func (b *LoanBook) Look(loans []topology.Loan, now time.Duration) (free []uint64) {
	seen := make(map[loanKey]time.Duration, len(loans))
	for _, l := range loans {
		k := loanKey{l.ID, l.Settled}
		at, known := b.seen[k]
		if !known {
			at = now
		}
		seen[k] = at
		if now-at >= timeUntilFree(l) {
			free = append(free, l.ID)
		}
	}
	b.seen = seen
	return free
}

// timeUntilFree returns how long a token grant counts against the rate limit. That is one topology.BudgetWindow after the
// last moment at which the host could have used a token: when it reported being done, or else when the grant expired. The
// result allows for a host clock that is 10% slow and a leader clock that is 10% fast.
func timeUntilFree(l topology.Loan) time.Duration {
	if l.Settled > 0 {
		return onFastClock(topology.BudgetWindow)
	}
	return onFastClock(topology.BudgetWindow + l.Time*10/9)
}

// onFastClock lengthens a duration by 10%, so that it has really elapsed even if the local clock runs that much too fast.
func onFastClock(d time.Duration) time.Duration { return d*11/10 + 1 }
