package alerts

import (
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/health"
)

const (
	// electionHold is the minimum time that a leader must be missing before an alert is sent. An election takes less.
	electionHold = 15 * time.Second
	// senderTurn is the delay between the turns of the Raft servers at sending the no-leader alert. It gives the previous
	// server time to notice the missing leader, post the alert, and announce that by gossip.
	senderTurn = 30 * time.Second
)

// Sighting is what a host with a Raft server currently knows about the leader.
type Sighting struct {
	Leaderless *api.Leaderless // details about the missing leader; nil if the host knows of a leader
	Planned    bool            // a reboot or an upgrade is under way
	Rank       int             // number of live Raft servers that should send the alert before this one
	Covered    bool            // another live host has already sent the alert
}

// Watch tracks the alert that the mesh has no leader. All other alerts are sent by the leader. For this one, the surviving
// Raft servers try in turn. The first to deliver it also sends the "resolved" message later.
type Watch struct {
	Tracker
	rank int // how many Raft servers were ahead of this one in line to send the last alert
}

// Step updates this host's no-leader alert after one check of the leader's status. See Tracker.Step.
func (w *Watch) Step(now time.Time, after time.Duration, s Sighting, list []topology.Alert) []topology.Alert {
	var seen health.Alarms
	if s.Leaderless != nil && !s.Covered {
		alarm := health.LeaderAlarm(*s.Leaderless)
		alarm.Planned, w.rank = s.Planned, s.Rank
		seen.List = []health.Alarm{alarm}
		if after = max(after, electionHold); s.Planned {
			after = max(after, plannedHold)
		}
		after += time.Duration(s.Rank) * senderTurn
	}
	list = w.Tracker.Step(now, after, seen, list)
	if s.Covered || s.Leaderless == nil && w.rank > 0 { // another host is responsible for the message
		list = slices.DeleteFunc(list, func(a topology.Alert) bool { return !a.Sent })
	}
	return list
}
