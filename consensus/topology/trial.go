package topology

import "time"

// TrialObs is the traffic to a new, still unproved version of an app, as the ingress of one host has counted it.
type TrialObs struct {
	Started  uint64 // identifies the rollout by its Rollout.Started index
	Requests uint64
	Errors   uint64        // answers with status 5xx
	Counted  time.Duration // the time that the counts cover
	Age      time.Duration // time since the counted period ended
}

// CountsErrors reports whether failed requests to the app's new version currently count against update.max_error_rate.
// A first version and a rollback are exempt.
func (a App) CountsErrors() bool {
	r := a.Rollout
	return a.LimitsErrors() && a.OnTrial() && r.Outcome == "" && !a.Stopped && (!a.BlueGreen() || r.Phase == PhaseServing)
}

// LimitsErrors reports whether update.max_error_rate applies to the app's change.
func (a App) LimitsErrors() bool {
	return a.Spec.Update.MaxErrorRate > 0 && len(a.Spec.Routes) > 0 && !a.Rollout.Back && !a.IsJob()
}
