package planner

import (
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
)

// A new version may migrate its data before it passes a check. Stopping it then would leave data that neither version
// can use, so no deadline applies while its process runs.

// mayBeMigrating reports whether a copy may still be migrating its data to a new version. Its process must be running, and
// must never have gone from ready to unready.
func (c *copyPlan) mayBeMigrating() bool {
	o := c.obs
	return c.app.supportsMigration && c.reportCurrent && c.Version == c.app.Version && o.State == topology.CopyRunning && !o.Failed &&
		o.Restarts < c.app.Spec.Restart.Limit && o.LapsedAfter == 0 && o.BestReady <= o.ReadyFor && c.app.MayRunDataMigration(c.Placement)
}

// isOverdueButMayBeMigrating reports whether a copy has missed its readiness deadline, but is given more time because it may be migrating
// data.
func (c *copyPlan) isOverdueButMayBeMigrating() bool {
	return c.host.reporting && !c.ready && !c.Stopped && (c.obs.SlowStart || c.unreadyFor() >= c.app.deadline) && c.mayBeMigrating()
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
	if _, kept := a.Versions[failed]; !kept || !a.MayRunDataMigration(topology.Placement{Version: failed}) {
		return
	}

	st.Migrated = true
	st.Why += "; version " + failed + " may have migrated the data; to go forward, fix it and apply it again, or run " +
		phrase.FormatCommand("rollback", st.App, "--to", failed)
	if _, saved := a.Spec.Backup(); !saved {
		st.Why += "; the app declares no backup"
		return
	}

	if a.Spec.HasPeers() && st.Ready >= max(a.Spec.Quorum(), 1) || slices.ContainsFunc(a.Homes, a.BacksUpAnotherAppsData) {
		return // suggest no restore: it would erase recent writes of a database that still works
	}

	st.Why += "; for the data from before the update, without the later writes, run "
	for _, h := range slices.Backward(a.History) {
		if h.Version == failed && h.At > 0 {
			st.Why += phrase.FormatCommand("backup", "restore", st.App, "--at", time.Unix(h.At, 0).UTC().Format(time.RFC3339))
			return
		}
	}
	st.Why += phrase.FormatCommand("backup", "list", st.App)
}
