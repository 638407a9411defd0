package topology

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/radix"
)

// MaxHistory is the number of versions of an app that are kept for rollbacks.
const MaxHistory = 10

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
	// Dismissed is set once a user has dismissed the notice about this rollback.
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

// Applied is one entry of an app's history: a version that a user asked for.
type Applied struct {
	Version string  `json:"version"`
	Index   uint64  `json:"index"`             // log index of the command that applied the version
	At      int64   `json:"at,omitempty"`      // Unix seconds by the clock of the host that took the command; for display only
	By      string  `json:"by,omitempty"`      // who requested the change
	Back    bool    `json:"back,omitempty"`    // whether the entry comes from a rollback that a user requested
	Outcome Outcome `json:"outcome,omitempty"` // how the rollout ended; empty while it is under way
	Reason  string  `json:"reason,omitempty"`  // why it failed
	// Pruned lists the other services of the app's Compose project that were deleted while this version was the newest.
	// Rolling back to this version does not bring them back.
	Pruned []string `json:"pruned,omitempty"`
}

// maxPruned bounds Applied.Pruned.
const maxPruned = 16

// IsDeployingNewVersion reports whether the rollout is under way and tests a new version, as opposed to rolling back a failed one.
func (r Rollout) IsDeployingNewVersion() bool {
	return r.Outcome == "" && r.Phase != "" && r.Failed == ""
}

// NewVersionNotYetStable reports whether the app has been changed to a new version that has not rolled out successfully yet. It is false
// for a first deployment, which has no stable version to fall back to.
func (a App) NewVersionNotYetStable() bool {
	return a.Stable != "" && a.Stable != a.Version
}

// RunsSmoke reports whether the host of copy n is to run the smoke checks.
func (r Rollout) RunsSmoke(n int) bool {
	return r.Phase == PhaseSmoke && r.Outcome == "" && r.SmokeID != 0 && r.SmokeN == n
}

// BlueGreen reports whether the app tests new versions in a second set of copies. A singleton or an app with data never
// does.
func (a App) BlueGreen() bool {
	return a.Spec.Update.Strategy == intent.StrategyBlueGreen && !a.KeepsData() && a.AllowsSurgeCopies()
}

// AllowsSurgeCopies reports whether a new copy may start before the old one has stopped. Singletons, jobs and apps that ask for
// stop-first updates never allow that. Nor do apps whose copies need exclusive use of something: their volumes, a per-copy
// address, or a runtime directory.
func (a App) AllowsSurgeCopies() bool {
	return !a.Spec.Singleton && !a.IsJob() && a.Spec.Update.Order != intent.OrderStopFirst &&
		(!a.KeepsData() || a.canShareVolumesWithSurge()) && !a.Spec.Run.SharesRuntimeDir(a.Spec.Ports) && !a.Spec.HasPeers()
}

// canShareVolumesWithSurge reports whether old and new copies may use the app's shared volumes at the same time during an
// update. The app must opt in through update.order, because being shared does not make a volume safe for two writers. The
// update must also leave each volume's source unchanged. Otherwise files would change under the old version, and a rollback
// would not undo that.
func (a App) canShareVolumesWithSurge() bool {
	if a.Spec.Update.Order != intent.OrderStartFirst || a.Spec.PrivateVolume() != "" {
		return false
	}
	stable := a.Versions[a.Stable].Volumes
	return !slices.ContainsFunc(a.Spec.OwnVolumes(), func(name string) bool {
		return !stable[name].Shared || stable[name].Source != a.Spec.Volumes[name].Source
	})
}

// MayRunDataMigration reports whether a copy might run a data migration when it starts. That is
// assumed when a new version starts on data that the stable version wrote. It returns false if the copy only reloads its
// configuration, or if only secrets have changed.
func (a App) MayRunDataMigration(p Placement) bool {
	if a.Stable == "" || p.Version == a.Stable || p.Reload.Since != 0 || a.IsJob() || !a.Spec.WritesData() {
		return false
	}
	stable, next := a.specAtVersion(a.Stable), a.specAtVersion(p.Version)
	next.Secrets = stable.Secrets
	return stable.WritesData() && next.WritesData() && !sameEncoding(stable, next)
}

// CapacityWaitStartIndexes returns the log indexes at which the unfinished rollouts began to wait for free capacity.
func (s *State) CapacityWaitStartIndexes() (list []uint64) {
	for e := range radix.Values(s.apps) {
		if r := e.Rollout; r.Waits != 0 && r.Outcome == "" {
			list = append(list, r.Waits)
		}
	}
	return list
}
