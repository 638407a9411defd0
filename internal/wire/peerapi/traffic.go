package peerapi

import (
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// TrafficOfCopy returns the requests to copy n of an app, summed over all versions in one reading of an ingress. routed
// reports whether that ingress has a route to the app.
func TrafficOfCopy(reading []api.Traffic, app string, n int) (sum api.CopyTraffic, routed bool) {
	for _, t := range reading {
		if t.App == app {
			sum.Requests, sum.Failed, routed = sum.Requests+t.Copies[n].Requests, sum.Failed+t.Copies[n].Failed, true
		}
	}
	return sum, routed
}

// TrialReport has one host's request and error counts for a new app version. A rollout uses them to decide whether that
// version is healthy.
type TrialReport struct {
	App       string `json:"app"`
	Started   uint64 `json:"started"`
	Requests  uint64 `json:"requests"`
	Errors    uint64 `json:"errors"`
	CountedMS int64  `json:"counted_ms"`
	AgeMS     int64  `json:"age_ms"`

	OldRequests uint64                   `json:"old_requests,omitempty"`
	Compared    *state.TrafficComparison `json:"compared,omitempty"` // read-only
}

// Obs converts the request counts to the form that the leader's rollout logic reads. The argument is the time since the
// report arrived.
func (r TrialReport) Obs(age time.Duration) state.TrialObs {
	return state.TrialObs{
		Started: r.Started, Requests: r.Requests, Errors: r.Errors, OldRequests: r.OldRequests, Compared: r.Compared,
		Counted: time.Duration(r.CountedMS) * time.Millisecond, Age: time.Duration(r.AgeMS)*time.Millisecond + age,
	}
}

// FailingReport describes a version of an app whose requests mostly fail.
type FailingReport struct {
	App string `json:"app"`
	topology.Failing
}
