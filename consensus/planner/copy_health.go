package planner

import (
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// applyReport derives the copy's health flags from the last report of its host.
func (c *copyPlan) applyReport() {
	c.obs, c.reported = c.host.obs.Copies[c.Key()]
	c.reportCurrent = c.reported && c.obs.Generation == c.Generation
	c.ready = c.host.reporting && c.reportCurrent && c.obs.Ready && !c.Stopped
	c.healthy = c.ready && c.obs.ReadyFor >= c.app.healthyFor
	if c.app.traffic != nil && c.healthy && c.Version == c.app.Version && !c.app.BlueGreen() {
		c.healthy = c.app.passedErrorRateCheck(c.obs.ReadyFor)
	}
	if c.done = !c.app.IsJob() && !c.Stopped && c.obs.Completed(c.Generation); c.done {
		c.ready, c.healthy = c.host.reporting, c.host.reporting
	}
}

// isStoppedByUser reports whether a user or a user's reflex has stopped the copy, as opposed to a stop for a move.
func (c *copyPlan) isStoppedByUser() bool { return c.Stopped && c.Leaving == "" }

// isConfirmedStopped reports whether the host has received the instruction to stop the copy, and reports no process for it.
func (c *copyPlan) isConfirmedStopped() bool { return c.host.reporting && c.wasReportedStopped() }

// wasReportedStopped is isConfirmedStopped by the host's last report, however old.
func (c *copyPlan) wasReportedStopped() bool {
	return c.host.obs.SliceIndex >= c.Generation && (!c.reported || c.obs.IsStopped() || c.reportCurrent && c.obs.State == topology.CopyFailed)
}

// failedAtCurrentVersion reports whether a copy has failed at the current version.
func (c *copyPlan) failedAtCurrentVersion() bool {
	// Ignore an old failure if the copy is ready again and was started before the app's last change. Otherwise the rollout
	// would restart a working copy. The failure does count while a new version is still being tested.
	if c.ready && c.obs.Version == c.Version && c.Generation < c.app.Modified && !c.app.NewVersionNotYetStable() {
		return false
	}
	return c.Version == c.app.Version && (c.isFailing() || c.failedAfterHealthy())
}

// failedAfterHealthy reports whether a copy became healthy during the rollout of a new version, and then exited or failed
// its checks. The failure still counts after the copy has recovered, unless the app has on_failure = forward.
func (c *copyPlan) failedAfterHealthy() bool {
	if !c.reportCurrent || !c.host.reporting || c.Stopped || !c.app.NewVersionNotYetStable() || !c.app.isChanging() {
		return false
	}
	after := c.obs.LapsedAfter
	return after > 0 && after >= c.app.healthyFor && (!c.healthy || c.app.Spec.Update.OnFailure != intent.OnFailureForward)
}

// isFailing reports whether a copy cannot run on its host, missed its deadline, or flaps.
func (c *copyPlan) isFailing() bool {
	if !c.reportCurrent || !c.host.reporting || c.Stopped {
		return false
	}
	return c.obs.Failed || !c.ready && c.unreadyFor() >= c.app.deadline && !c.isSpared() || c.isFlapping()
}

// isFlapping reports whether a copy became ready but never stayed ready for healthy_for in the time
// allowed. A short outage of a copy that once stayed ready does not count, nor does the first readiness after a long start.
func (c *copyPlan) isFlapping() bool {
	best := max(c.obs.BestReady, c.obs.ReadyFor)
	lapsed := c.obs.LapsedAfter > 0 || c.obs.BestReady > c.obs.ReadyFor
	return !c.healthy && best > 0 && best < c.app.healthyFor && c.obs.Age >= c.app.deadline+c.app.healthyFor && lapsed && !c.isSpared()
}

// unreadyFor returns how long the copy has not been ready.
func (c *copyPlan) unreadyFor() time.Duration {
	if c.obs.UnreadyFor > 0 {
		return c.obs.UnreadyFor
	}
	return c.obs.Age
}

// stayedReadyLongEnough reports whether the copy has stayed ready for the required time (update.healthy_for), and has not failed
// since. It goes by the host's last report, however old. A copy that has completed successfully also passes.
func (c *copyPlan) stayedReadyLongEnough() bool {
	return c.done || c.reportCurrent && max(c.obs.ReadyFor, c.obs.BestReady) >= c.app.healthyFor && c.obs.LapsedAfter == 0
}

// isOutdated reports whether a rollout has yet to replace or restart the copy. That applies if it runs another version, is
// due for a restart, or had failed before the last apply. In an app that gives each copy its own address, it also applies if
// the copy's index is outside 0 to count-1.
func (c *copyPlan) isOutdated() bool {
	return c.Version != c.app.Version || c.isPeerIndexOutOfRange() || c.Generation < c.app.RestartAt && !c.changed && !c.Surge ||
		c.app.isChanging() && c.Generation < c.app.Modified && c.failedAtCurrentVersion()
}

// isPeerIndexOutOfRange reports whether the app has peers = true and the copy's number is outside 0 to count-1. Only
// numbers in that range have their own service address.
func (c *copyPlan) isPeerIndexOutOfRange() bool { return c.app.hasPeers && c.N >= c.app.want }
