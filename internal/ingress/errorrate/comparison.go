package errorrate

import (
	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
)

// versionComparer divides the requests of a rollout into periods in which both the new version and the old copies got some.
// A period ends with a reading that has requests to old copies. So a failure is never compared with an earlier reading's
// success, which says nothing about an outage that has begun since.
type versionComparer struct {
	ended state.TrafficComparison // the sum of all periods that have ended
	open  state.TrafficComparison // the requests to the new version since then

	oldRequests uint64 // all requests to the old copies, also outside of the periods
}

// add takes the requests of all apps since the last reading.
func (c *versionComparer) add(requests []api.Traffic, app, newVersion string) {
	var old state.TrafficComparison
	for _, t := range requests {
		switch {
		case t.App != app || t.Version == "": // requests without a version reached no copy
		case t.Version == newVersion:
			c.open = c.open.Plus(state.TrafficComparison{Requests: t.Requests(), Failed: t.FailedByClient})
		default:
			old.OldRequests, old.OldFailed = old.OldRequests+t.Requests(), old.OldFailed+t.Errors()+t.Abandoned
		}
	}
	c.oldRequests += old.OldRequests
	if c.open.Requests > 0 && old.OldRequests > 0 {
		c.ended, c.open = c.ended.WithPeriod(c.open.Plus(old)), state.TrafficComparison{}
	}
}
