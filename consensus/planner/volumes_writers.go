package planner

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// An app writes data if a copy can write to a volume or to files below a mount, or has files in its own directory. A copy
// beside the declared ones would be one more writer of shared files, or would take writes into a directory that is dropped.

// writesData reports whether the app writes data, at its current version or at one that a copy still runs.
func (a *appPlan) writesData() bool {
	return a.writesDeclaredData(a.Spec, nil) || slices.ContainsFunc(a.copies, func(c *copyPlan) bool {
		return c.hasFiles() || c.Version != a.Version && a.writesDeclaredData(a.Versions[c.Version], c.host)
	})
}

// writesDeclaredData reports whether a version can write to a volume, or to files below a mount. If host is nil, the mounts
// count on the hosts of all copies.
func (a *appPlan) writesDeclaredData(version intent.App, host *hostPlan) bool {
	if hasWritableVolume(version) {
		return true
	}
	for _, m := range version.Mounts { // order does not matter
		storesFiles := func(c *copyPlan) bool {
			return (host == nil || c.host == host) && a.storageOf(m, c.host) != state.StorageNone
		}
		if !m.ReadOnly && slices.ContainsFunc(a.copies, storesFiles) {
			return true
		}
	}
	return false
}

func hasWritableVolume(app intent.App) bool {
	for _, v := range app.Volumes { // order does not matter
		if !v.ReadOnly {
			return true
		}
	}
	return false
}

// hasFiles reports whether a copy without volumes has files in its directory. Files that have just arrived count before
// the host reports them.
func (c *copyPlan) hasFiles() bool {
	return !c.app.KeepsData() && (c.host.obs.Files[c.Key()] || c.FilesFrom != 0 && !c.ready)
}

// hasFiles reports whether one of the app's regular copies has files in its directory.
func (a *appPlan) hasFiles() bool { return slices.ContainsFunc(a.copies, (*copyPlan).hasFiles) }

// isDirectoryInUse reports whether some host has files in the directory of a copy number. They belong to an earlier copy, so
// a surge copy must not start on them.
func (v *meshView) isDirectoryInUse(key topology.CopyKey) bool {
	return slices.ContainsFunc(v.hosts, func(h *hostPlan) bool { return h.obs.Files[key] })
}

// allowsExtraWriter reports whether the app's data permits a copy beyond its count.
func (a *appPlan) allowsExtraWriter() bool {
	return a.Spec.Update.Order == intent.OrderStartFirst || !a.writesData()
}

// AllowsSurgeCopies reports whether the app may have surge copies. An app whose network namespace other apps share may not,
// because they would stay in the old copy's namespace.
func (a *appPlan) AllowsSurgeCopies() bool {
	return !a.ownsNamespace && a.App.AllowsSurgeCopies() && (a.allowsExtraWriter() || a.BlueGreen())
}

// BlueGreen reports whether the app is updated blue-green: a full second set of copies tests the new version before it takes
// over. An app with one copy that writes data is updated in place, and so is one whose second set would lack the mounted files.
func (a *appPlan) BlueGreen() bool {
	if a.ownsNamespace || !a.App.BlueGreen() {
		return false
	}
	// Files can appear at any time, and an update cannot change its strategy half way.
	switch phase := a.Rollout.Phase; {
	case a.isTestingNewVersion() && (phase == topology.PhaseRolling || phase == topology.PhaseCanary):
		return false
	case a.isChanging() && (phase == topology.PhaseBeside || phase == topology.PhaseServing || len(a.surge) > 0):
		return true
	case a.Spec.PerHost:
		return a.allowsExtraWriter()
	}
	return !a.hasMountHomes() && (a.want > 1 || a.allowsExtraWriter())
}

// mayUseWriterLevel reports whether the leader can commit what state.WriterLevel adds. The first use raises the level.
func (v *meshView) mayUseWriterLevel() bool {
	return v.state.FeatureLevel() >= state.WriterLevel ||
		!slices.ContainsFunc(v.hosts, func(h *hostPlan) bool { return !h.Worker && !h.obs.SupportsLevel(state.WriterLevel) })
}
