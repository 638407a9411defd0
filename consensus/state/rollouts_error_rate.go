package state

import (
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// TrialObs is the traffic that one host's ingress has sent to an app's new version during its rollout.
type TrialObs struct {
	Started  uint64 // identifies the rollout by its Rollout.Started index
	Requests uint64
	Errors   uint64        // answers with status 5xx
	Counted  time.Duration // the time that the counts cover
	Age      time.Duration // how long ago these counts were taken

	OldRequests uint64             // requests to the old copies; counted only for a comparison
	Compared    *TrafficComparison // nil if the host has compared no requests; read-only
}

// RolloutWatchesErrorRate reports whether failed requests to the app's new version currently count against update.max_error_rate.
// A first version and a rollback are exempt.
func (a App) RolloutWatchesErrorRate() bool {
	r := a.Rollout
	return a.HasErrorRateLimit() && a.NewVersionNotYetStable() && r.Outcome == "" && !a.Stopped && (!a.BlueGreen() || r.Phase == topology.PhaseServing)
}

// HasErrorRateLimit reports whether the app's rollout is subject to update.max_error_rate. That requires ingress routes;
// rollbacks and jobs are exempt.
func (a App) HasErrorRateLimit() bool {
	return a.Spec.Update.MaxErrorRate > 0 && !a.Spec.Update.IgnoresErrors() && a.mayFailByRequests()
}

// RolloutComparesVersions reports whether the requests to the app's new version are currently compared with those to its old
// copies. That is the default without update.max_error_rate. In a blue-green update, the two never serve at the same time.
func (a App) RolloutComparesVersions() bool {
	return a.Spec.Update.MaxErrorRate == 0 && a.mayFailByRequests() && a.NewVersionNotYetStable() && a.Rollout.Outcome == "" && !a.Stopped && !a.BlueGreen()
}

// TakesTrafficComparisons reports whether hosts may send a TrafficComparison. A voter of release 0.6 can become the leader at any
// time, and would refuse the whole report.
func (s *State) TakesTrafficComparisons() bool { return s.FeatureLevel() >= WriterLevel }

func (a App) mayFailByRequests() bool { return len(a.Spec.Routes) > 0 && !a.Rollout.Back && !a.IsJob() }
