package leases

import (
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
)

// BudgetTokenTracker decides when spent rate-limit tokens become available again. The leader grants hosts such tokens for mesh-wide
// automatic actions, and this type records when it learned of each grant. It is not safe for concurrent use.
type BudgetTokenTracker struct {
	seen map[tokenGrantKey]time.Duration
}

// tokenGrantKey identifies the timer of one grant of rate-limit tokens. When the host reports that it is done with the tokens, the
// key changes and a new timer starts. The rate-limit window then counts from that report, the latest moment at which a token
// can have been used.
type tokenGrantKey struct{ id, usageReportIndex uint64 }

// BeginTerm restarts the timers of all token grants. A new leader calls it, because it does not know how old they are.
func (b *BudgetTokenTracker) BeginTerm() { b.seen = nil }

// ExpiredGrants returns the IDs of the token grants that no longer count against the rate limit, in ascending order. It also starts a
// timer for each grant that it has not seen before.
func (b *BudgetTokenTracker) ExpiredGrants(grants []state.ActionBudgetGrant, now time.Duration) (expiredIDs []uint64) {
	seen := make(map[tokenGrantKey]time.Duration, len(grants))
	for _, l := range grants {
		k := tokenGrantKey{l.ID, l.Settled}
		at, known := b.seen[k]
		if !known {
			at = now
		}
		seen[k] = at
		if now-at >= timeUntilTokensReusable(l) {
			expiredIDs = append(expiredIDs, l.ID)
		}
	}
	b.seen = seen
	return expiredIDs
}

// timeUntilTokensReusable returns how long a token grant counts against the rate limit. That is one state.BudgetWindow after the
// last moment at which the host could have used a token: when it reported being done, or else when the grant expired. The
// result allows for a host clock that is 10% slow and a leader clock that is 10% fast.
func timeUntilTokensReusable(grant state.ActionBudgetGrant) time.Duration {
	if grant.Settled > 0 {
		return addClockDriftMargin(state.BudgetWindow)
	}
	return addClockDriftMargin(state.BudgetWindow + grant.Time*10/9)
}

// addClockDriftMargin lengthens a duration by 10%, so that it has really elapsed even if the local clock runs that much too fast.
func addClockDriftMargin(d time.Duration) time.Duration { return d*11/10 + 1 }
