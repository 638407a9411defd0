package state

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// A replacement is a surge copy that takes over from a copy that is drained, evicted or
// rebalanced. The old copy runs until the replacement is healthy. One command then makes the
// replacement a regular copy and removes the old one. The number of ready copies never falls,
// so this uses none of the disruption budget. Replacements exist only while the app is
// otherwise unchanged, and are not part of rollouts.

// Relief marks a temporary extra copy as the replacement of another, so that a move causes no downtime. For example, web/3
// starts on the new host. Once it has been ready for healthy_for, it becomes a regular copy and web/1 is removed.
type Relief struct {
	N    int    `json:"n"`    // number of the copy that is being replaced
	From string `json:"from"` // host of the copy that is being replaced
	Why  string `json:"why"`
	// Balance marks a rebalancing move, which is charged to the rebalance budget.
	Balance bool `json:"balance,omitempty"`
}

// UnfitHost reports that an app's replacement copy failed on a host, so that the planner avoids this host next time.
type UnfitHost struct {
	App  string `json:"app"`
	Host string `json:"host"`
	Why  string `json:"why,omitempty"` // as in Unfit
}

// HostsToAvoid returns the hosts to avoid because a replacement copy of the app failed there. Failures are forgotten when the
// app's version changes or a user modifies the app.
func (a App) HostsToAvoid() []topology.Unfit {
	return slices.DeleteFunc(slices.Clone(a.Unfit), func(u topology.Unfit) bool { return u.Version != a.Version || u.Index < a.Modified })
}

func checkReplacement(p Placement) *topology.Rejected {
	r := p.Relief
	switch {
	case r == nil:
	case !p.Surge || r.N < 0 || r.N >= intent.MaxCopies || r.N == p.N:
		return reject(topology.RejectInvalid, "place copy %s: it cannot take over from %d", p.Key(), r.N)
	case len(r.Why) > MaxReason || len(r.From) > MaxReason:
		return reject(topology.RejectInvalid, "place copy %s: the replacement's reason or source host is longer than %d bytes", p.Key(), MaxReason)
	}
	return nil
}
