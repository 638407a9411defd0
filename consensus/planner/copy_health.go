package planner

import (
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

func (c *copyPlan) observe() {
	c.obs, c.known = c.host.obs.Copies[c.Key()]
	c.seen = c.known && c.obs.Generation == c.Generation
	c.ready = c.host.fresh && c.seen && c.obs.Ready && !c.Stopped
	c.settled = c.ready && c.obs.ReadyFor >= c.app.healthy
	if c.app.traffic != nil && c.settled && c.Version == c.app.Version && !c.app.BlueGreen() {
		c.settled = c.app.servedWell(c.obs.ReadyFor)
	}
	if c.done = !c.app.IsJob() && !c.Stopped && c.obs.Completed(c.Generation); c.done {
		c.ready, c.settled = c.host.fresh, c.host.fresh
	}
}

// idle reports whether a user has stopped the copy.
func (c *copyPlan) idle() bool { return c.Stopped && c.Leaving == "" }

// gone reports whether the host has received the order to stop the copy and reports no process
// for it.
func (c *copyPlan) gone() bool {
	return c.host.fresh && c.host.obs.Slice >= c.Generation && (!c.known || c.obs.Over() || c.seen && c.obs.State == topology.CopyFailed)
}

// failsVersion reports whether a copy has failed at the current version.
func (c *copyPlan) failsVersion() bool {
	// A ready copy that predates the app's last change has recovered, though its host may still
	// report the failure. Outside of a trial, the change must not restart it.
	if c.ready && c.obs.Version == c.Version && c.Generation < c.app.Modified && !c.app.OnTrial() {
		return false
	}
	return c.Version == c.app.Version && (c.fails() || c.lapsed())
}

// lapsed reports whether a copy was ready for healthy_for during a trial, and then exited or
// failed its checks. A later recovery counts only with on_failure = forward.
func (c *copyPlan) lapsed() bool {
	if !c.seen || !c.host.fresh || c.Stopped || !c.app.OnTrial() || !c.app.changing() {
		return false
	}
	after := c.obs.LapsedAfter
	return after > 0 && after >= c.app.healthy && (!c.settled || c.app.Spec.Update.OnFailure != intent.OnFailureForward)
}

// fails reports whether a copy cannot run on its host, missed its deadline, or flaps.
func (c *copyPlan) fails() bool {
	if !c.seen || !c.host.fresh || c.Stopped {
		return false
	}
	return c.obs.Failed || !c.ready && c.unready() >= c.app.timeout && !c.inFirstStart() || c.flaps()
}

// flaps reports whether a copy became ready but never stayed ready for healthy_for in the time
// allowed. A short outage of a copy that once stayed ready does not count.
func (c *copyPlan) flaps() bool {
	best := max(c.obs.BestReady, c.obs.ReadyFor)
	return !c.settled && best > 0 && best < c.app.healthy && c.obs.Age >= c.app.timeout+c.app.healthy && !c.inFirstStart()
}

func (c *copyPlan) unready() time.Duration {
	if c.obs.UnreadyFor > 0 {
		return c.obs.UnreadyFor
	}
	return c.obs.Age
}

// wasProved reports whether a copy had been ready for healthy_for at its host's last report.
func (c *copyPlan) wasProved() bool {
	return c.done || c.seen && max(c.obs.ReadyFor, c.obs.BestReady) >= c.app.healthy && c.obs.LapsedAfter == 0
}

// outdated reports whether a copy is still to be changed: it has another
// version, is misnumbered or due for a restart, or had failed before the user applied again.
func (c *copyPlan) outdated() bool {
	return c.Version != c.app.Version || c.misnumbered() || c.Generation < c.app.RestartAt && !c.touched && !c.Surge ||
		c.app.changing() && c.Generation < c.app.Modified && c.failsVersion()
}

// misnumbered reports whether a copy of an app with peers has a number without an address.
func (c *copyPlan) misnumbered() bool { return c.app.numbered && c.N >= c.app.want }
