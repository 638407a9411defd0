package gossip

import (
	"time"

	"github.com/hashicorp/serf/serf"
)

// doubtFor is how much longer a failure must last for each step of this host's slowdown.
const doubtFor = 5 * time.Second

// doubts holds since when serf has called each doubted host failed. A host that lacks CPU time
// misses answers and refutations, so it believes a new failure only if the failure lasts.
type doubts map[string]time.Time

// apply turns the members in now that have failed less than patience ago back into living ones.
// It returns the doubts that remain.
func (d doubts) apply(before []Member, now []serf.Member, patience time.Duration, at time.Time) doubts {
	var left doubts
	for i, m := range now {
		if m.Status != serf.StatusFailed {
			continue
		}
		since, doubted := d[m.Name]
		if !doubted {
			since = at
		}
		if old, _ := Find(before, m.Name); old.Status == StatusAlive && at.Sub(since) < patience {
			if left == nil {
				left = doubts{}
			}
			left[m.Name], now[i].Status = since, serf.StatusAlive
		}
	}
	return left
}
