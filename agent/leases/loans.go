package leases

import (
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// LoanBook records when a leader learned of each charge of the action budget (S7), called a loan, to find the budget
// tokens that are free again. It is not safe for concurrent use.
type LoanBook struct {
	seen map[loanKey]time.Duration
}

// loanKey identifies a charge of the action budget together with its settlement, because a settlement restarts the
// wait.
type loanKey struct{ id, settled uint64 }

// TakeOffice resets the book for a new term of the leader: every loan counts as made, or settled, now.
func (b *LoanBook) TakeOffice() { b.seen = nil }

// Look records new loans, and returns the IDs of those whose budget tokens are free again, in rising order. Tokens are
// free one budget window after the loan was settled, or else one window after the holder could last have spent them.
// The waits allow for clock rates that are off by a tenth: a slow holder stretches its time by 1/0.9, and a fast
// leader shortens its wait by 1/1.1.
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

// timeUntilFree returns how long the budget tokens of a loan stay taken, as measured by a clock that may run a tenth fast.
func timeUntilFree(l topology.Loan) time.Duration {
	if l.Settled > 0 {
		return onFastClock(topology.BudgetWindow)
	}
	return onFastClock(topology.BudgetWindow + l.Time*10/9)
}

// onFastClock returns d as measured by a clock that is a tenth fast, rounded up.
func onFastClock(d time.Duration) time.Duration { return d*11/10 + 1 }
