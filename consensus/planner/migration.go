package planner

import (
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/phrase"
)

// A new version may migrate its data before it passes a check. To stop it then would leave data that
// neither version can use, so no deadline applies while its process runs.

// inFirstStart reports whether a copy that may migrate runs, and has never stopped being ready.
func (c *copyPlan) inFirstStart() bool {
	o := c.obs
	return c.app.patient && c.seen && c.Version == c.app.Version && o.State == topology.CopyRunning && !o.Failed &&
		o.Restarts < c.app.Spec.Restart.Limit && o.LapsedAfter == 0 && o.BestReady <= o.ReadyFor && c.app.MayMigrate(c.Placement)
}

// startsSlowly reports whether only inFirstStart keeps an unready copy from having failed.
func (c *copyPlan) startsSlowly() bool {
	return c.host.fresh && !c.ready && !c.Stopped && (c.obs.SlowStart || c.unready() >= c.app.timeout) && c.inFirstStart()
}

// slowWhy returns a suffix for the reason of an update that waits for a slow start, or "".
func (a *appPlan) slowWhy() string {
	if !slices.ContainsFunc(a.all(), (*copyPlan).startsSlowly) {
		return ""
	}
	return "; version " + a.Version + " may be migrating data, so it runs on, and the update ends by itself once its checks pass"
}

// markMigrated marks the status of an app that fails after a rollback, and adds the ways out.
func (a *appPlan) markMigrated(st *topology.AppStatus) {
	failed := a.Rollout.Failed
	if st.State != topology.AppDegraded || !a.rollingBack() || !slices.ContainsFunc(a.copies, (*copyPlan).failsVersion) {
		return
	}
	if _, kept := a.Versions[failed]; !kept || !a.MayMigrate(topology.Placement{Version: failed}) {
		return
	}
	st.Migrated = true
	st.Why += "; version " + failed + " may have migrated the data; to go forward, mend it and apply it again, or run " + phrase.Command("rollback", st.App, "--to", failed)
	if _, saved := a.Spec.Backup(); !saved {
		st.Why += "; the app declares no backup"
		return
	}
	st.Why += "; for the data from before the update, run "
	for _, h := range slices.Backward(a.History) {
		if h.Version == failed && h.At > 0 {
			st.Why += phrase.Command("backup", "restore", st.App, "--at", time.Unix(h.At, 0).UTC().Format(time.RFC3339))
			return
		}
	}
	st.Why += phrase.Command("backup", "list", st.App)
}
