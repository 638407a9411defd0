package planner

import (
	"testing"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
)

// failsBesideOld is the count of a host at which two clients get only errors from the new version.
var failsBesideOld = TrialObs{Compared: &TrafficComparison{Requests: 20, Failed: map[uint8]uint64{1: 10, 2: 10}, OldRequests: 30, OldFailed: 1, BadPeriods: 3}}

func updateWith(u intent.Update) func(*intent.App) {
	return func(a *intent.App) {
		a.Update.MaxErrorRate, a.Update.OnFailure, a.Update.Strategy = u.MaxErrorRate, u.OnFailure, u.Strategy
	}
}

func TestVersionThatFailsBesideItsOldCopiesFailsByDefault(t *testing.T) {
	for name, c := range map[string]struct {
		update intent.Update
		h2     TrialObs
		end    string
	}{
		"both hosts together have enough": {h2: failsBesideOld, end: "rolledback"},
		"one host has too few":            {end: "done"},
		"the other host succeeds":         {h2: TrialObs{Compared: &TrafficComparison{Requests: 100, OldRequests: 100}}, end: "done"},
		"hold":                            {intent.Update{OnFailure: intent.OnFailureHold}, failsBesideOld, "held"},
		"turned off":                      {intent.Update{MaxErrorRate: 1}, failsBesideOld, "done"},
		"blue-green":                      {intent.Update{Strategy: intent.StrategyBlueGreen}, failsBesideOld, "done"},
	} {
		r := newErrorRig(t, updateWith(c.update))
		r.counts(failsBesideOld, c.h2)
		r.want(name, c.end)
	}
}

func TestComparisonWaitsForNoCountsAndIgnoresEarlierAttempts(t *testing.T) {
	r := newErrorRig(t, updateWith(intent.Update{}))
	r.counts(failsBesideOld, failsBesideOld)
	r.want("the first attempt", "rolledback")
	want := "40 of 40 requests to version " + r.App("web").Rollout.Failed + " failed, while the old copies served 58 of 60"
	if got := r.App("web").Rollout.Reason; got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
	r.apply("2")
	r.want("the second attempt", "done")
}

func TestComparisonFailsNoVersionOnceNoOldCopyIsLeft(t *testing.T) {
	r := newErrorRig(t, func(a *intent.App) { a.Update.MaxErrorRate, a.Update.Order = 0, intent.OrderStopFirst })
	r.readyFor = 0
	if r.want("the only copy is changed", "rolling"); r.serving() != "2" {
		t.Fatalf("the versions %s serve", r.serving())
	}
	r.readyFor = longAgo
	r.counts(failsBesideOld, failsBesideOld)
	r.want("the counts arrive", "done")
}

func TestComparisonPausesAnUpdateThatGoesForward(t *testing.T) {
	r := newErrorRig(t, updateWith(intent.Update{OnFailure: intent.OnFailureForward}))
	r.readyFor = 0
	r.want("the surge copy has started", "rolling")
	r.readyFor = longAgo
	r.counts(failsBesideOld, failsBesideOld)
	if r.want("it fails", "rolling"); r.serving() != "12" {
		t.Fatalf("the versions %s serve", r.serving())
	}
	r.counts(failsBesideOld, TrialObs{Compared: &TrafficComparison{Requests: 100, OldRequests: 100}})
	r.want("it has recovered", "done")
}
