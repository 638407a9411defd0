package alerts

import (
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// This file keeps the names that earlier releases exported.

// Deprecated: Use MarkDelivered.
func Delivered(alerts, posted []topology.Alert) (updated []topology.Alert) {
	return MarkDelivered(alerts, posted)
}

// Deprecated: Use CheckInterval.
func Every(alertDelay time.Duration) time.Duration { return CheckInterval(alertDelay) }

// Deprecated: Use LeaderStatus.
type Sighting = LeaderStatus

// Deprecated: Use RecordHeartbeatIfDue.
func (t *Tracker) Beats(now time.Time, interval time.Duration, list []topology.Alert) bool {
	return t.RecordHeartbeatIfDue(now, interval, list)
}

// Deprecated: Use ScheduleNextPost.
func (t *Tracker) Posted(now time.Time, alertDelay time.Duration, delivered bool) {
	t.ScheduleNextPost(now, alertDelay, delivered)
}

// Deprecated: Use NoLeaderTracker.
type Watch = NoLeaderTracker
