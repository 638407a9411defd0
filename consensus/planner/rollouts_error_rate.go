package planner

import (
	"fmt"
	"math"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
)

const (
	// A version fails by max_error_rate only after at least this many requests and errors.
	minRequests, minErrors = 10, 5
	// minCountedTime is the shortest time for which the requests to a new copy are counted.
	minCountedTime = time.Second
	// trafficCountsTimeout is how long an update waits for an ingress host whose request counts do not advance.
	trafficCountsTimeout = 30 * time.Second
)

// newVersionTraffic counts the requests and errors of a version that is being rolled out, summed over all ingress hosts.
type newVersionTraffic struct {
	requests, errors uint64

	// The fields below ignore ingress hosts that are down or whose counts have timed out.
	counted    time.Duration // the shortest period over which any ingress host has counted requests
	age        time.Duration // time since the least recent update of any ingress host's request counts
	silentHost string        // an ingress host whose counts for this rollout are missing or stale
}

// newVersionTrafficOf returns the request counts of an app's current version, or nil if max_error_rate does not apply now.
func (v *meshView) newVersionTrafficOf(a *appPlan) *newVersionTraffic {
	if !a.RolloutWatchesErrorRate() {
		return nil
	}

	t := &newVersionTraffic{counted: math.MaxInt64}
	for _, h := range v.hosts {
		o, ok := h.obs.Trials[a.Spec.Name]
		if ok = ok && o.Started == a.Rollout.Started; ok {
			t.requests, t.errors = t.requests+o.Requests, t.errors+o.Errors
		}
		switch {
		case !h.obs.Ingress || !h.obs.Alive:
		case !ok && h.reporting:
			t.counted, t.silentHost = 0, h.Name
		case ok && o.Age < trafficCountsTimeout:
			t.counted, t.age = min(t.counted, o.Counted), max(t.age, o.Age)
			if o.Age > state.MissedReport {
				t.silentHost = h.Name
			}
		}
	}
	return t
}

// tooManyErrors reports whether the rollout must fail because the new version's error rate exceeds max_error_rate. If there
// are too few requests to judge, it fails only at the update's deadline.
func (a *appPlan) tooManyErrors() bool {
	t := a.traffic
	return a.exceedsErrorRate() && (t.requests >= minRequests && t.errors >= minErrors || t.counted >= a.deadline && t.counted != math.MaxInt64)
}

// exceedsErrorRate reports whether the share of errors is above the limit, however few the requests.
func (a *appPlan) exceedsErrorRate() bool {
	return a.traffic != nil && a.traffic.errors > 0 && a.traffic.errorRate() > a.Spec.Update.MaxErrorRate
}

func (t *newVersionTraffic) errorRate() float64 { return float64(t.errors) / float64(t.requests) }

// errorRateFailureReason returns the failure reason for a version that has exceeded max_error_rate.
func (a *appPlan) errorRateFailureReason() string {
	t := a.traffic
	return fmt.Sprintf("%d of %d requests to version %s ended with status 5xx (%.3g %%); update.max_error_rate is %.3g %%",
		t.errors, t.requests, a.Version, 100*t.errorRate(), 100*a.Spec.Update.MaxErrorRate)
}

// passedErrorRateCheck reports whether a copy's requests were counted for at least healthy_for, and stayed within
// max_error_rate. The copy has been ready for readyFor. Readiness alone would let the update proceed before the counts
// arrive.
func (a *appPlan) passedErrorRateCheck(readyFor time.Duration) bool {
	t := a.traffic
	return t == nil || !a.exceedsErrorRate() && min(t.counted, readyFor-t.age) >= max(a.healthyFor, minCountedTime)
}

// trafficWaitText returns a suffix for the app's status if the rollout needs more traffic data to judge the error rate.
// Otherwise it returns "".
func (a *appPlan) trafficWaitText() string {
	if a.exceedsErrorRate() {
		return "; waits for more requests, because too many of the first have failed"
	}
	if a.traffic == nil || a.traffic.silentHost == "" {
		return ""
	}
	return "; waits for the request counts of the ingress on " + a.traffic.silentHost
}
