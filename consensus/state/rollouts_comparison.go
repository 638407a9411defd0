package state

import "maps"

// The evidence that a comparison needs to fail a version.
const (
	minComparedFailures    = 20 // without those of the client that has the most
	minComparedOldRequests = 10
	// An outage can look like a fault of the new version in the period in which it begins, and in the one in which it ends.
	minBadPeriods = 3
	// Copies succeed while at most one in so many of their requests fails.
	toleratedFailureShare = 10
)

// minRequestsForSuccess is the evidence that a comparison needs to say that a version succeeds.
const minRequestsForSuccess = 5

// TrafficComparison counts the requests to an app's new version and to its old copies, over the periods of a rollout in which
// both got some. A request has failed if its status is 5xx, or its client has given up.
type TrafficComparison struct {
	Requests uint64 `json:"requests"`
	// Failed counts by group of clients. Each client is in the same group on all hosts. The ingress of 0.6 leaves it empty.
	Failed      map[uint8]uint64 `json:"failed,omitempty"`
	OldRequests uint64           `json:"old_requests"`
	OldFailed   uint64           `json:"old_failed,omitempty"`
	// BadPeriods counts the periods in which most requests to the new version failed, and the old copies succeeded.
	BadPeriods int `json:"bad_periods,omitempty"`
}

// Plus returns the sum of two counts of the same time, such as those of two hosts.
func (c TrafficComparison) Plus(o TrafficComparison) TrafficComparison {
	failed := map[uint8]uint64{}
	maps.Copy(failed, c.Failed)
	for group, n := range o.Failed { // order does not matter
		if n > 0 {
			failed[group] += n
		}
	}
	return TrafficComparison{
		Requests: c.Requests + o.Requests, Failed: failed, OldRequests: c.OldRequests + o.OldRequests, OldFailed: c.OldFailed + o.OldFailed,
		BadPeriods: max(c.BadPeriods, o.BadPeriods),
	}
}

// WithPeriod returns c with the counts of one more period.
func (c TrafficComparison) WithPeriod(period TrafficComparison) TrafficComparison {
	c = c.Plus(period)
	if failed, _ := period.Failures(); 2*failed > period.Requests && period.oldCopiesSucceed() {
		c.BadPeriods++
	}
	return c
}

// Failures returns how many requests to the new version have failed, and the most that one group of clients has of those.
func (c TrafficComparison) Failures() (all, ofOneClient uint64) {
	for _, n := range c.Failed { // order does not matter
		all, ofOneClient = all+n, max(ofOneClient, n)
	}
	return all, ofOneClient
}

func (c TrafficComparison) oldCopiesSucceed() bool {
	return toleratedFailureShare*c.OldFailed <= c.OldRequests
}

// NewVersionSucceeds reports whether the new version has had some requests, and has served nearly all of them.
func (c TrafficComparison) NewVersionSucceeds() bool {
	failed, _ := c.Failures()
	return c.Requests >= minRequestsForSuccess && toleratedFailureShare*failed <= c.Requests
}

// FailsVersion reports whether most requests to the new version fail while those to the old copies succeed. It leaves out the
// failures of the client that has the most, so that no single client decides.
func (c TrafficComparison) FailsVersion() bool {
	all, ofOneClient := c.Failures()
	failed := all - ofOneClient
	return failed >= minComparedFailures && 2*failed+ofOneClient > c.Requests && c.BadPeriods >= minBadPeriods &&
		c.OldRequests >= minComparedOldRequests && c.oldCopiesSucceed()
}
