package alerts

import (
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/health"
)

const (
	// electionHold is the least hold of a missing leader. An election takes less.
	electionHold = 15 * time.Second
	// turn is how long each Raft server leaves to the one before it: for a look, a post and gossip.
	turn = 30 * time.Second
)

// Sighting is what a host with a Raft server knows of the leader.
type Sighting struct {
	Leaderless *api.Leaderless // nil: the host knows of a leader
	Planned    bool            // a reboot or an upgrade is under way
	Rank       int             // the number of live Raft servers whose turn comes first
	Covered    bool            // another live host has sent the trouble
}

// Watch is a Tracker for the one trouble that no leader can send. The surviving servers take turns,
// and the first whose message is delivered also sends the end.
type Watch struct {
	Tracker
	rank int // at the last look without a leader
}

// Step is Tracker.Step for the alerts that this host keeps.
func (w *Watch) Step(now time.Time, after time.Duration, s Sighting, list []topology.Alert) []topology.Alert {
	var seen health.Alarms
	if s.Leaderless != nil && !s.Covered {
		alarm := health.LeaderAlarm(*s.Leaderless)
		alarm.Planned, w.rank = s.Planned, s.Rank
		seen.List = []health.Alarm{alarm}
		if after = max(after, electionHold); s.Planned {
			after = max(after, plannedHold)
		}
		after += time.Duration(s.Rank) * turn
	}
	list = w.Tracker.Step(now, after, seen, list)
	if s.Covered || s.Leaderless == nil && w.rank > 0 { // the message is another host's to send
		list = slices.DeleteFunc(list, func(a topology.Alert) bool { return !a.Sent })
	}
	return list
}
