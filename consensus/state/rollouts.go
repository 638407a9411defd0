package state

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec"
)

// MaxHistory is the number of versions of an app that are kept for rollbacks.
const MaxHistory = 10

// Applied is one entry of an app's history: a version that a user asked for.
type Applied struct {
	Version string           `json:"version"`
	Index   uint64           `json:"index"`             // log index of the command that applied the version
	At      int64            `json:"at,omitempty"`      // Unix seconds by the clock of the host that took the command; for display only
	By      string           `json:"by,omitempty"`      // who requested the change
	Back    bool             `json:"back,omitempty"`    // whether the entry comes from a rollback that a user requested
	Outcome topology.Outcome `json:"outcome,omitempty"` // how the rollout ended; empty while it is under way
	Reason  string           `json:"reason,omitempty"`  // why it failed
	// Pruned lists the other services of the app's Compose project that were deleted while this version was the newest.
	// Rolling back to this version does not bring them back.
	Pruned []string `json:"pruned,omitempty"`
}

// maxPruned bounds Applied.Pruned.
const maxPruned = 16

// LastApplied returns the newest entry of the app's history that does not come from a rollback, or the zero entry.
func (a App) LastApplied() Applied {
	for _, h := range slices.Backward(a.History) {
		if !h.Back {
			return h
		}
	}
	return Applied{}
}

// RollbackWasRequested reports whether the app's last rollout is a rollback that a user has asked for.
func (a App) RollbackWasRequested() bool {
	n := len(a.History)
	return n > 0 && a.History[n-1].Back && a.History[n-1].Index == a.Rollout.Started
}

// NewVersionNotYetStable reports whether the app has been changed to a new version that has not rolled out successfully yet. It is false
// for a first deployment, which has no stable version to fall back to.
func (a App) NewVersionNotYetStable() bool {
	return a.Stable != "" && a.Stable != a.Version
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
	if a.Stable == "" || p.Version == a.Stable || p.Reload.Since != 0 || a.IsJob() || !spec.WritesData(a.Spec) {
		return false
	}
	stable, next := a.specAtVersion(a.Stable), a.specAtVersion(p.Version)
	next.Secrets = stable.Secrets
	return spec.WritesData(stable) && spec.WritesData(next) && !sameEncoding(stable, next)
}

// CapacityWaitStartIndexes returns the log indexes at which the unfinished rollouts began to wait for free capacity.
func (s *State) CapacityWaitStartIndexes() (list []uint64) {
	for e := range s.appsWith(traitCapacityWait) {
		list = append(list, e.Rollout.Waits)
	}
	return list
}
