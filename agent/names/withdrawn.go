package names

import (
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// withdrawalTimeout is how long a copy stays out of load balancing after the leader has ordered its update. If its host has
// not stopped it by then, for example during a download, the copy gets connections again, and later waits its full
// stop.delay.
const withdrawalTimeout = 3 * time.Second

// Credit is the time that counts towards a copy's stop.delay because the copy was already out of load balancing. Passed is
// that time, up to the moment when the copy's placement changed to Generation.
type Credit struct {
	Generation uint64        `json:"generation"`
	Passed     time.Duration `json:"passed"`
}

// Withdrawals holds the ready copies that get no new connections, because an update is about to replace them. A new leader
// begins with none.
type Withdrawals map[topology.CopyKey]withdrawal

type withdrawal struct {
	since      time.Time
	generation uint64 // placement generation of the process that is to be replaced
	credit     Credit // time that counts towards stop.delay; zero until the placement changes
}

// Next returns the updated withdrawals; wanted lists the copies that the planner now wants out of load balancing. A copy
// whose placement has changed stays withdrawn until its host has replaced it, or withdrawalTimeout has passed.
func (w Withdrawals) Next(wanted []topology.CopyKey, state *topology.State, obs topology.Observations, now time.Time) Withdrawals {
	next := Withdrawals{}
	for _, key := range wanted {
		p, _ := state.Placement(key)
		if next[key] = w[key]; w[key].generation != p.Generation {
			next[key] = withdrawal{since: now, generation: p.Generation}
		}
	}

	for key, x := range w {
		p, placed := state.Placement(key)
		if !placed || p.Generation == x.generation || obs.Hosts[p.Host].Copies[key].Generation != x.generation {
			continue
		}
		if x.credit.Generation == 0 {
			x.credit = Credit{p.Generation, now.Sub(x.since)}
		}
		if now.Sub(x.since) < x.credit.Passed+withdrawalTimeout {
			next[key] = x
		}
	}
	return next
}

// Withdraw marks the copies in w as Withdrawn. It modifies t, which must come straight from Build. It skips an app that
// listens on loopback, because its copies cannot stand in for each other.
func (t Table) Withdraw(w Withdrawals) {
	for key, x := range w {
		copies := t.Apps[key.App].Copies
		i := slices.IndexFunc(copies, func(c Copy) bool { return c.N == key.N })
		if i >= 0 && !slices.ContainsFunc(copies, func(c Copy) bool { return len(c.Loopback) > 0 }) {
			c := &copies[i]
			c.Ready, c.Withdrawn, c.Credit = false, c.Ready, x.credit
		}
	}
}
