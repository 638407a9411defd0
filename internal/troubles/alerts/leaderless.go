package alerts

import (
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
)

const (
	// minNoLeaderAlertDelay is the minimum time that a leader must be missing before an alert is sent. An election takes less.
	minNoLeaderAlertDelay = 15 * time.Second
	// senderTurn is the delay between the turns of the Raft servers at sending the no-leader alert. It gives the previous
	// server time to notice the missing leader, post the alert, and announce that by gossip.
	senderTurn = 30 * time.Second
)

// LeaderStatus is what a host with a Raft server currently knows about the leader.
type LeaderStatus struct {
	Leaderless *api.Leaderless // details about the missing leader; nil if the host knows of a leader
	Planned    bool            // a reboot or an upgrade is under way
	Rank       int             // number of live Raft servers that should send the alert before this one
	Covered    bool            // another live host has already sent the alert
}

// NoLeaderTracker tracks the alert that the mesh has no leader. All other alerts are sent by the leader. For this one, the surviving
// Raft servers try in turn. The first to deliver it also sends the "resolved" message later.
type NoLeaderTracker struct {
	Tracker
	rank int // how many Raft servers were ahead of this one in line to send the last alert
}

// Step updates this host's no-leader alert after one check of the leader's status. See Tracker.Step.
func (t *NoLeaderTracker) Step(now time.Time, alertDelay time.Duration, status LeaderStatus, alerts []state.Alert) []state.Alert {
	var seen troubles.Alarms
	if status.Leaderless != nil && !status.Covered {
		alarm := troubles.LeaderAlarm(*status.Leaderless)
		alarm.Planned, t.rank = status.Planned, status.Rank
		seen.List = []troubles.Alarm{alarm}
		if alertDelay = max(alertDelay, minNoLeaderAlertDelay); status.Planned {
			alertDelay = max(alertDelay, maintenanceAlertDelay)
		}
		alertDelay += time.Duration(status.Rank) * senderTurn
	}
	alerts = t.Tracker.Step(now, alertDelay, seen, alerts)
	if status.Covered || status.Leaderless == nil && t.rank > 0 { // another host is responsible for the message
		alerts = slices.DeleteFunc(alerts, func(a state.Alert) bool { return !a.Sent })
	}
	return alerts
}
