package topology

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/intent"
)

// A replacement is a surge copy that takes over from a copy that is drained, evicted or
// rebalanced. The old copy runs until the replacement is healthy. One command then makes the
// replacement a regular copy and removes the old one. The number of ready copies never falls,
// so this uses none of the disruption budget. Replacements exist only while the app is
// otherwise unchanged, and are not part of rollouts.

// Relief marks a surge copy as a replacement. After healthy_for it becomes a regular copy, and
// the replaced copy is removed. The copy thus moves without downtime, under a new number.
type Relief struct {
	N    int    `json:"n"`    // number of the copy that is being replaced
	From string `json:"from"` // host of the copy that is being replaced
	Why  string `json:"why"`
	// Balance marks a rebalancing move, which is charged to the rebalance budget.
	Balance bool `json:"balance,omitempty"`
}

// Unfit is a host on which a replacement failed.
type Unfit struct {
	Host    string `json:"host"`
	Version string `json:"version"`
	Index   uint64 `json:"index"`
}

// UnfitHost names the app and host of a failed replacement copy, in the Place command that removes the copy.
type UnfitHost struct {
	App  string `json:"app"`
	Host string `json:"host"`
}

// StillUnfit returns the entries of App.Unfit that still apply: those for the current version that were recorded since
// the user's last change.
func (a App) StillUnfit() []Unfit {
	return slices.DeleteFunc(slices.Clone(a.Unfit), func(u Unfit) bool { return u.Version != a.Version || u.Index < a.Modified })
}

func checkReplacement(p Placement) *Rejected {
	r := p.Relief
	switch {
	case r == nil:
	case !p.Surge || r.N < 0 || r.N >= intent.MaxCopies || r.N == p.N:
		return reject(RejectInvalid, "place copy %s: it cannot take over from %d", p.Key(), r.N)
	case len(r.Why) > MaxReason || len(r.From) > MaxReason:
		return reject(RejectInvalid, "place copy %s: the replacement's reason or source host is longer than %d bytes", p.Key(), MaxReason)
	}
	return nil
}
