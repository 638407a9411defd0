package leases

import (
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// LoanBook records when a leader learned of each loan, which is a grant of tokens from the action budget (S7) to a host.
// From those times it finds the tokens that are free again. It is not safe for concurrent use.
type LoanBook struct {
	seen map[loanKey]time.Duration
}

// loanKey identifies a grant of budget tokens. The key changes when the host settles the grant (reports how many tokens it
// spent), because that restarts the wait until the tokens are free.
type loanKey struct{ id, settled uint64 }

// TakeOffice resets the book when this host becomes leader, so that the wait for every loan's tokens starts again from now.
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
