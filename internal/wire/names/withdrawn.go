package names

import (
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// withdrawalTimeout limits how long a copy stays out of load balancing once its host has been told to replace it. If the
// host takes longer, for example to download an image, the copy gets traffic again. Its connection draining (stop.delay)
// then starts over when it is stopped.
const withdrawalTimeout = 3 * time.Second

// StopDelayCredit shortens the connection draining (stop.delay) before a copy is replaced. Passed is how long the copy has already
// been out of load balancing. Generation identifies the placement change to which that applies.
type StopDelayCredit struct {
	Generation uint64        `json:"generation"`
	Passed     time.Duration `json:"passed"`
}

// CopiesOutOfRotation holds the ready copies that get no new connections, because an update is about to replace them. A new leader
// begins with none.
type CopiesOutOfRotation map[topology.CopyKey]outOfRotationCopy

type outOfRotationCopy struct {
	since      time.Time
	generation uint64          // placement generation of the process that is to be replaced
	credit     StopDelayCredit // connection draining time already served; zero until the copy's replacement is committed
}

// Next returns the new set of copies that are out of load balancing. It contains the copies that the planner asks for. It
// also keeps each earlier copy whose replacement is under way, for at most withdrawalTimeout.
func (r CopiesOutOfRotation) Next(wanted []topology.CopyKey, state *state.State, obs state.Observations, now time.Time) CopiesOutOfRotation {
	next := CopiesOutOfRotation{}
	for _, key := range wanted {
		p, _ := state.Placement(key)
		if next[key] = r[key]; r[key].generation != p.Generation {
			next[key] = outOfRotationCopy{since: now, generation: p.Generation}
		}
	}

	for key, x := range r {
		p, placed := state.Placement(key)
		if !placed || p.Generation == x.generation || obs.Hosts[p.Host].Copies[key].Generation != x.generation {
			continue
		}
		if x.credit.Generation == 0 {
			x.credit = StopDelayCredit{p.Generation, now.Sub(x.since)}
		}
		if now.Sub(x.since) < x.credit.Passed+withdrawalTimeout {
			next[key] = x
		}
	}
	return next
}

// TakeOutOfRotation takes the given copies out of load balancing. It skips apps with a loopback-only port, because local clients
// could not switch to a copy on another host. The table is modified in place, so it must be fresh from Build.
func (t Table) TakeOutOfRotation(w CopiesOutOfRotation) {
	for key, x := range w {
		copies := t.Apps[key.App].Copies
		i := slices.IndexFunc(copies, func(c Copy) bool { return c.N == key.N })
		if i >= 0 && !slices.ContainsFunc(copies, func(c Copy) bool { return len(c.Loopback) > 0 }) {
			c := &copies[i]
			c.Ready, c.Withdrawn, c.Credit = false, c.Ready, x.credit
		}
	}
}
