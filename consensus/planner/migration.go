package planner

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
)

// isSpared reports whether the copy's host waits for its start, which may be migrating or recovering data. The host ends
// that wait when the start makes no progress, so the planner sets no deadline of its own.
func (c *copyPlan) isSpared() bool {
	return c.reportCurrent && (c.obs.Spared || c.obs.SlowStart) && c.obs.State == topology.CopyRunning
}

// isOverdueButMayBeMigrating reports whether a rollout waits for a copy that has failed its checks or missed its deadline.
func (c *copyPlan) isOverdueButMayBeMigrating() bool {
	return c.host.reporting && !c.ready && !c.Stopped && (c.obs.SlowStart || c.unreadyFor() >= c.app.deadline) &&
		c.isSpared() && !c.obs.Failed && c.Version == c.app.Version && c.app.isChanging()
}

// slowStartText returns a suffix for the app's status if a copy is past its startup deadline, but is left running because it
// may be migrating data. Otherwise it returns "".
func (a *appPlan) slowStartText() string {
	if !slices.ContainsFunc(a.allCopies(), (*copyPlan).isOverdueButMayBeMigrating) {
		return ""
	}
	return "; version " + a.Version + " may be migrating data, so it runs on, and the update ends by itself once its checks pass"
}

// addMigrationHint adds advice to the status of an app that still fails after a rollback. The newer version may have
// migrated the data, so it suggests rolling forward or restoring a backup.
func (a *appPlan) addMigrationHint(st *topology.AppStatus) {
	failed := a.Rollout.Failed
	if st.State != topology.AppDegraded || !a.isRollingBack() || !slices.ContainsFunc(a.copies, (*copyPlan).failedAtCurrentVersion) {
		return
	}
	if _, kept := a.Versions[failed]; !kept || !a.MayRunDataMigration(state.Placement{Version: failed}) {
		return
	}

	st.Migrated = true
	st.Why += "; version " + failed + " may have migrated the data; to go forward, fix it and apply it again, or run " +
		phrase.FormatCommand("rollback", st.App, "--to", failed)
	if _, saved := a.Spec.Backup(); !saved {
		st.Why += "; the app declares no backup"
		return
	}
	if restore := a.restoreCommandBefore(failed, st); restore != "" {
		st.Why += "; for the data from before the update, without the later writes, run " + restore
	}
}
