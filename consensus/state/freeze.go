package state

import (
	"slices"
)

// Freeze lists the apps for which an operator has suspended automatic changes. The planner does not reschedule their copies
// from lost hosts, and starts no scheduled job runs. Rollouts, drains and rebalancing pause after the current step. Users
// can still deploy, scale, stop, start and restart these apps. A copy that is halfway through a move still gets a new host.
type Freeze struct {
	All  bool     // whether every app is frozen
	Apps []string // names of the frozen apps
}

// Covers reports whether the app is frozen.
func (f Freeze) Covers(app string) bool { return f.All || slices.Contains(f.Apps, app) }

// Any reports whether anything is frozen.
func (f Freeze) Any() bool { return f.All || len(f.Apps) > 0 }

// Thaw is the command that allows automatic actions again after an operator has suspended (frozen) them. It goes through
// Raft so that it needs a quorum. Epoch is a counter that orders freezes and thaws: the command lifts all freezes with a
// lower value. It is ignored unless its Epoch is higher than the previous thaw's.
type Thaw struct {
	Epoch uint64 `json:"epoch"`
	By    string `json:"by,omitempty"`   // the host that received the request
	User  string `json:"user,omitempty"` // the requester, as in Command.By
}

// LastThaw returns the last applied Thaw command. Its Epoch is 0 if there was none.
func (s *State) LastThaw() Thaw { return s.lastThaw }
