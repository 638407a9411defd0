package planner

import (
	"fmt"
	"math"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

const (
	// A version fails by max_error_rate only with at least so many requests and errors.
	minRequests, minErrors = 10, 5
	// minCounted is the least time for which the requests to a new copy are counted.
	minCounted = time.Second
	// countsPatience is how long an update waits for an ingress whose counts do not advance.
	countsPatience = 30 * time.Second
)

// trialTraffic sums the counts of all ingress hosts for a version on trial.
type trialTraffic struct {
	requests, errors uint64

	// The rest concerns the hosts for whose counts the update waits.
	counted time.Duration // the shortest time that the counts of a host cover
	age     time.Duration // of the oldest counts
	silent  string        // a host that has no counts of this attempt, or only old ones
}

// trafficOf returns the traffic of an app's version, or nil unless max_error_rate applies now.
func (v *meshView) trafficOf(a *appPlan) *trialTraffic {
	if !a.CountsErrors() {
		return nil
	}
	t := &trialTraffic{counted: math.MaxInt64}
	for _, h := range v.hosts {
		o, ok := h.obs.Trials[a.Spec.Name]
		if ok = ok && o.Started == a.Rollout.Started; ok {
			t.requests, t.errors = t.requests+o.Requests, t.errors+o.Errors
		}
		switch {
		case !h.obs.Ingress || !h.obs.Alive:
		case !ok && h.fresh:
			t.counted, t.silent = 0, h.Name
		case ok && o.Age < countsPatience:
			t.counted, t.age = min(t.counted, o.Counted), max(t.age, o.Age)
			if o.Age > topology.MissedReport {
				t.silent = h.Name
			}
		}
	}
	return t
}

// tooManyErrors reports whether the version has failed by max_error_rate.
func (a *appPlan) tooManyErrors() bool {
	t := a.traffic
	return t != nil && t.requests >= minRequests && t.errors >= minErrors && t.share() > a.Spec.Update.MaxErrorRate
}

func (t *trialTraffic) share() float64 { return float64(t.errors) / float64(t.requests) }

// errorsFailure returns the reason for tooManyErrors.
func (a *appPlan) errorsFailure() string {
	t := a.traffic
	return fmt.Sprintf("%d of %d requests to version %s ended with status 5xx (%.3g %%); update.max_error_rate is %.3g %%",
		t.errors, t.requests, a.Version, 100*t.share(), 100*a.Spec.Update.MaxErrorRate)
}

// servedWell reports whether the counts of healthy_for have arrived and are within the limit, for
// copies that have been ready for a time. Readiness alone would let the update overtake the counts.
func (a *appPlan) servedWell(readyFor time.Duration) bool {
	t := a.traffic
	return t == nil || !a.tooManyErrors() && min(t.counted, readyFor-t.age) >= max(a.healthy, minCounted)
}

// countsWhy returns a suffix that names an ingress host for which the update waits, or "".
func (a *appPlan) countsWhy() string {
	if a.traffic == nil || a.traffic.silent == "" {
		return ""
	}
	return "; waits for the request counts of the ingress on " + a.traffic.silent
}
