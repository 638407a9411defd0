package planner

import (
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
	"github.com/ganglion-mesh/ganglion/internal/spec"
)

// In an app that stops first, the old program never starts by itself on data that a failed program has changed. The hosts
// report such changes, and a failed update is then held. A copy can still write after its last report, so the host compares
// the data once more before it starts the old program. If it refuses, the rollback ends in the same hold.

// handsDataOver reports whether an update takes the app's data away from the old version before the new one gets it.
func (a *appPlan) handsDataOver() bool {
	return !a.AllowsSurgeCopies() || a.Spec.PerHost && !a.BlueGreen()
}

// guardsData reports whether changed data keeps the app from returning to its stable version.
func (a *appPlan) guardsData() bool {
	rollsBackAnyway := a.Spec.Update.OnFailure == intent.OnFailureRollback && a.watchesData
	return !rollsBackAnyway && !a.IsJob() && a.handsDataOver()
}

func (c *copyPlan) runsAnotherProgram() bool { return c.app.RunsAnotherProgram(c.Version) }

// stableVersionHasData reports whether the app is known to have data that the stable version uses and another could change.
func (a *appPlan) stableVersionHasData() bool {
	return a.hasFiles() || spec.WritesData(a.Spec) && spec.WritesData(a.Versions[a.Stable])
}

// mayHaveChangedData reports whether an unproved program has changed the copy's data, or its host cannot say.
func (c *copyPlan) mayHaveChangedData() bool {
	answers := c.app.watchesData && c.host.reporting && c.host.obs.SupportsLevel(state.WriterLevel)
	return c.obs.DataChanged || !answers && c.app.stableVersionHasData() && c.runsAnotherProgram()
}

// copyWithChangedData returns a copy whose changes to the data forbid a rollback of the app, or nil. It may be the copy of
// another app that is being updated on the same volume.
func (a *appPlan) copyWithChangedData() *copyPlan {
	if !a.NewVersionNotYetStable() || !a.guardsData() {
		return nil
	}
	if i := slices.IndexFunc(a.copies, (*copyPlan).mayHaveChangedData); i >= 0 {
		return a.copies[i]
	}
	if a.group == nil || !slices.ContainsFunc(a.copies, (*copyPlan).runsAnotherProgram) {
		return nil
	}
	for _, other := range a.group.apps {
		if i := slices.IndexFunc(other.copies, (*copyPlan).mayHaveChangedData); i >= 0 && sharesVolume(a.Spec, other.Spec) {
			return other.copies[i]
		}
	}
	return nil
}

// sharesVolume reports whether two apps mount the same volume.
func sharesVolume(x, y intent.App) bool {
	origin := func(spec intent.App, name string) [2]string {
		if app, volume, borrowed := spec.Volumes[name].Lender(name); borrowed {
			return [2]string{app, volume}
		}
		return [2]string{spec.Name, name}
	}
	for ofX := range x.Volumes { // order does not matter
		for ofY := range y.Volumes {
			if origin(x, ofX) == origin(y, ofY) {
				return true
			}
		}
	}
	return false
}

// changedDataText returns the suffix of a rollout's reason that says why the app is not rolled back.
func (c *copyPlan) changedDataText() string {
	if c.obs.DataChanged {
		return "; it is not rolled back, because the data of " + c.Key().String() + " has changed since the update began"
	}
	return "; it is not rolled back, because host " + c.Host + " cannot say whether the data of " + c.Key().String() + " has changed"
}

// holdRollbackAtChangedData ends an automatic rollback if the failed version has changed data since the rollback began.
func (p *rolloutPlanner) holdRollbackAtChangedData(a *appPlan) {
	if !a.Rollout.Guarded || !a.isRollingBack() {
		return
	}
	if i := slices.IndexFunc(a.copies, func(c *copyPlan) bool { return c.obs.DataChanged }); i >= 0 {
		r := a.Rollout
		r.Outcome, r.Reason, a.halted = topology.OutcomeHeld, state.Clip(r.Reason)+a.copies[i].changedDataText(), true
		p.draft.setRollout(a, state.SetRollout{Rollout: r, UndoRevert: true})
	}
}

// returnRefusedCopies gives the failed version back to each copy whose host has refused to start the stable one.
func (p *rolloutPlanner) returnRefusedCopies(a *appPlan) {
	if a.Rollout.Outcome != topology.OutcomeHeld || !a.NewVersionNotYetStable() {
		return
	}
	for _, c := range a.copies {
		if c.Version == a.Stable && c.obs.DataChanged && c.canChange() && c.fitsInPlace(a.Version) {
			p.draft.restartInPlace(a, c, a.Version)
		}
	}
}

// changedDataWaitReason returns why a missing copy of a held update is not placed, or "". It would get the stable version,
// and nobody knows which version has had its data.
func (a *appPlan) changedDataWaitReason(n int) string {
	if !a.halted || !a.guardsData() || !a.stableVersionHasData() || !a.RunsAnotherProgram(a.Version) || a.KeepsData() && !a.hasDataForCopy(n) {
		return ""
	}
	return "version " + a.Version + " has failed, and may have changed its data; apply again, or roll back"
}

// addChangedDataHint marks the status of an update that is held with changed data, and names the ways on.
func (a *appPlan) addChangedDataHint(st *topology.AppStatus) {
	if a.Rollout.Outcome != topology.OutcomeHeld || st.State != topology.AppHeld {
		return
	}
	waits := func(n int) bool { return a.changedDataWaitReason(n) != "" }
	unplacedData := func(h state.Home) bool { return a.Spec.PerHost && !a.hasCopyNumber(h.N) && waits(h.N) }
	if a.copyWithChangedData() == nil && !slices.ContainsFunc(a.missingCopyNumbers(), waits) && !slices.ContainsFunc(a.Homes, unplacedData) {
		return
	}

	back := phrase.FormatCommand("rollback", st.App)
	st.ChangedData = "to go forward, fix the cause and apply again; if version " + a.Stable + " can use the data as it is now, run " + back
	if restore := a.restoreCommandBefore(a.Version, st); restore != "" {
		st.ChangedData += "; for the data from before the update, without the later writes, roll back and then run " + restore
	}
	st.Why += "; " + st.ChangedData
}

// restoreCommandBefore returns the command that restores the app's data from before a version was applied. It returns "" if
// the app has no backup, or if a restore would erase recent writes of a database that still works.
func (a *appPlan) restoreCommandBefore(version string, st *topology.AppStatus) string {
	_, saved := a.Spec.Backup()
	if !saved || a.Spec.HasPeers() && st.Ready >= max(spec.Quorum(a.Spec), 1) || slices.ContainsFunc(a.Homes, a.BacksUpAnotherAppsData) {
		return ""
	}
	for _, h := range slices.Backward(a.History) {
		if h.Version == version && h.At > 0 {
			return phrase.FormatCommand("backup", "restore", st.App, "--at", time.Unix(h.At, 0).UTC().Format(time.RFC3339))
		}
	}
	return phrase.FormatCommand("backup", "list", st.App)
}
