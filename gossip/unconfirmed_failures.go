package gossip

import (
	"time"

	"github.com/hashicorp/serf/serf"
)

// failureGraceStep is how long a host that lacks CPU time waits before it accepts that a member has failed. The wait is
// multiplied by Config.Slowdown minus 1.
const failureGraceStep = 5 * time.Second

// unconfirmedFailures maps each host whose failure is not yet believed to the time when serf declared it failed. A host
// that lacks CPU time misses answers and refutations, so it believes a new failure only if the failure lasts.
type unconfirmedFailures map[string]time.Time

// maskRecentFailures hides new failures for a grace period. A member that failed within that period is marked as alive, in
// place. The result holds the hidden failures.
func (f unconfirmedFailures) maskRecentFailures(previous []Member, members []serf.Member, grace time.Duration, now time.Time) unconfirmedFailures {
	var remaining unconfirmedFailures
	for i, m := range members {
		if m.Status != serf.StatusFailed {
			continue
		}
		since, doubted := f[m.Name]
		if !doubted {
			since = now
		}
		if old, _ := Find(previous, m.Name); old.Status == StatusAlive && now.Sub(since) < grace {
			if remaining == nil {
				remaining = unconfirmedFailures{}
			}
			remaining[m.Name], members[i].Status = since, serf.StatusAlive
		}
	}
	return remaining
}
