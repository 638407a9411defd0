package topology

import (
	"slices"
)

// Freeze lists the frozen apps, as known to the leader. Decide begins no automatic change to
// them: copies of lost hosts stay, schedules begin no run, and rollouts, drains and
// rebalancing pause between steps. Requests of users still proceed: first placements, counts,
// stops, starts and restarts. A copy that has already left its host is placed.
type Freeze struct {
	All  bool     // whether every app is frozen
	Apps []string // names of the frozen apps
}

// Covers reports whether the app is frozen.
func (f Freeze) Covers(app string) bool { return f.All || slices.Contains(f.Apps, app) }

// Any reports whether anything is frozen.
func (f Freeze) Any() bool { return f.All || len(f.Apps) > 0 }

// Thaw ends every freeze of a lower epoch. It is a command so that a thaw needs a quorum. A Thaw whose epoch is not
// above the last one changes nothing.
type Thaw struct {
	Epoch uint64 `json:"epoch"`
	By    string `json:"by,omitempty"`   // the host that received the request
	User  string `json:"user,omitempty"` // the requester, as in Command.By
}

// Thawed returns the last applied Thaw command. Its Epoch is 0 if there was none.
func (s *State) Thawed() Thaw { return s.lastThaw }
