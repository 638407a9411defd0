package topology

// Rollout is the progress of an app's current or last update or restart. A new leader can resume from this record. No timers
// are lost with the old leader, because hosts report how long each copy has been ready.
type Rollout struct {
	Version string  `json:"version,omitempty"` // the target version, which always equals App.Version
	From    string  `json:"from,omitempty"`    // the app's stable version at the start of the rollout
	Started uint64  `json:"started,omitempty"` // index of the command that began it
	Phase   Phase   `json:"phase,omitempty"`
	Outcome Outcome `json:"outcome,omitempty"` // how the rollout ended; empty while it is under way
	// Back is set while the app returns to an earlier version. Such a rollout needs no canary.
	Back   bool   `json:"back,omitempty"`
	Failed string `json:"failed,omitempty"` // during a rollback, the version that failed
	Reason string `json:"reason,omitempty"` // description of the rollout's first failure
	// InPlace is set when surge copies have taken the capacity that the regular copies need for the update. The rollout
	// then continues without surge copies.
	InPlace bool `json:"in_place,omitempty"`
	// Waits is the log index at which the rollout began to wait for free capacity, or 0.
	Waits uint64 `json:"waits,omitempty"`
	// SmokeN is the copy whose host runs the smoke checks. SmokeID identifies the run; 0:
	// none.
	SmokeN  int    `json:"smoke_n,omitempty"`
	SmokeID uint64 `json:"smoke_id,omitempty"`
	// Guarded is set for an automatic rollback that must not start the stable version on changed data; see DataGuard.
	Guarded bool `json:"guarded,omitempty"`
	// Dismissed is set once a user has dismissed the notice about this rollback. A status also sets it for a rollback that
	// a user has asked for, which needs no notice.
	Dismissed bool `json:"dismissed,omitempty"`
}

// Phase is a step of a rollout.
type Phase string

// The phases of a rollout. Restarts, first placements and rollouts that no leader has seen yet
// have no phase.
const (
	PhaseCanary   Phase = "canary"   // the first few copies have to prove the version
	PhaseRolling  Phase = "rolling"  // the copies are changed, a few at a time
	PhaseBeside   Phase = "beside"   // blue-green: a second set of copies has to prove the version
	PhaseSmoke    Phase = "smoke"    // the copies are healthy, the smoke checks run
	PhaseServing  Phase = "serving"  // blue-green with max_error_rate: the new copies get the requests, the old stand by
	PhaseRemoving Phase = "removing" // blue-green: the new copies have taken over, and the old ones are being removed
)

// Outcome is how a rollout ended.
type Outcome string

// The outcomes of a rollout.
const (
	OutcomeDone       Outcome = "done"       // every copy has the version and is healthy
	OutcomeHeld       Outcome = "held"       // the rollout failed and waits for a user
	OutcomeRolledBack Outcome = "rolledback" // the rollout failed, and every copy is healthy on the previous version again
	OutcomeSuperseded Outcome = "superseded" // only in App.History: another version was applied before the rollout ended
)

// IsDeployingNewVersion reports whether the rollout is under way and tests a new version, as opposed to rolling back a failed one.
func (r Rollout) IsDeployingNewVersion() bool {
	return r.Outcome == "" && r.Phase != "" && r.Failed == ""
}

// RunsSmoke reports whether the host of copy n is to run the smoke checks.
func (r Rollout) RunsSmoke(n int) bool {
	return r.Phase == PhaseSmoke && r.Outcome == "" && r.SmokeID != 0 && r.SmokeN == n
}
