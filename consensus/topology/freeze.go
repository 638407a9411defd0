package topology

import "slices"

// Freeze lists the frozen apps, as known to the leader. Decide begins no automatic change to
// them: copies of lost hosts stay, schedules begin no run, and rollouts, drains and
// rebalancing pause between steps. Requests of users still proceed: first placements, counts,
// stops, starts and restarts. A copy that has already left its host is placed.
type Freeze struct {
	All  bool     // every app
	Apps []string // these apps
}

func (f Freeze) covers(app string) bool { return f.All || slices.Contains(f.Apps, app) }

// Any reports whether anything is frozen.
func (f Freeze) Any() bool { return f.All || len(f.Apps) > 0 }

// Thaw ends every freeze of a lower epoch. Committing it provides the quorum that a thaw
// requires. A Thaw whose epoch is not above the last one changes nothing.
type Thaw struct {
	Epoch uint64 `json:"epoch"`
	By    string `json:"by,omitempty"`   // the host that received the request
	User  string `json:"user,omitempty"` // the requester, as in Command.By
}

// Thawed returns the last thaw; Epoch 0: there was none.
func (s *State) Thawed() Thaw { return s.thawed }

// frozenWhy is the reason shown for a change that a freeze blocks.
const frozenWhy = "frozen: ganglion thaw lets it go on"

// mayProceed reports whether an app's change may continue. A freeze allows restarts and first
// placements, but no change of version.
func (a *appPlan) mayProceed() bool {
	return !a.frozen || !a.onTrial() && !a.rollingBack() &&
		!slices.ContainsFunc(a.all(), func(c *copyPlan) bool { return c.Version != a.Version })
}

// freeze marks the status of a frozen app, and adds the freeze to the reason if it blocks
// progress.
func (st *AppStatus) freeze(a *appPlan) {
	st.Frozen = a.frozen
	if !a.frozen || st.State == AppSteady || st.State == AppStopped || st.State == AppPending {
		return
	}
	if st.Why != "" {
		st.Why += "; "
	}
	st.Why += frozenWhy
}
