package planner

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// countsForMinReady reports whether a regular copy counts toward update.min_ready: it is ready, nothing is about to stop it,
// and its host is neither suspect nor late. Surge copies never count, so they may be dropped freely.
func (c *copyPlan) countsForMinReady() bool {
	return c.ready && !c.stopPermitted && !c.host.stoppingForReboot && !c.host.obs.Suspect && c.host.obs.ReportAge < lateReportAge
}

// isDownForStartOrMove reports whether a copy is down only for an orderly start or move.
func (c *copyPlan) isDownForStartOrMove() bool {
	return !c.ready && c.host.reporting && !c.isStoppedByUser() && !c.isFailing() && (!c.reportCurrent || c.obs.Age < c.app.deadline || c.isSpared())
}

// minReadyRefusal returns why update.min_ready forbids stopping these copies of one app, or "". Copies that are not ready
// may always stop. The leader emits an event whenever the message changes, so it must not contain timestamps or durations.
func (v *meshView) minReadyRefusal(stop ...*copyPlan) string {
	i := slices.IndexFunc(stop, func(c *copyPlan) bool { return c.ready && !c.done })
	if i < 0 || stop[i].app.minReady == 0 {
		return ""
	}

	a, left, remedy := stop[i].app, 0, ""
	for _, c := range a.copies {
		switch {
		case slices.Contains(stop, c):
		case c.countsForMinReady():
			left++
		case remedy == "":
			remedy = c.minReadyRemedy()
		}
	}

	switch {
	case left >= a.minReady && v.obs.TakenUnknown:
		return "update.min_ready waits a moment for the new leader"
	case left >= a.minReady:
		return ""
	case remedy == "" && !a.Spec.PerHost && len(a.copies) < a.want:
		remedy = "give its missing copies a host"
	case a.group != nil && len(stop) == len(a.copies):
		return fmt.Sprintf("update.min_ready of %s is %d, and its group stops as a whole; remove min_ready, or stop the app", a.Spec.Name, a.minReady)
	}
	return fmt.Sprintf("update.min_ready of %s is %d, and %s would be left ready; %s, or lower min_ready",
		a.Spec.Name, a.minReady, countText(left, "copy", "copies"), cmp.Or(remedy, "run more copies on other hosts"))
}

// minReadyRemedy returns advice on how to make a copy count toward update.min_ready again.
func (c *copyPlan) minReadyRemedy() string {
	switch id := c.Key().String(); {
	case c.isStoppedByUser():
		return "start " + id
	case c.host.stoppingForReboot, c.ready, c.isDownForStartOrMove():
		return "wait for " + id
	case !c.host.reporting:
		return "bring back host " + c.Host + " with " + id
	default:
		return "fix " + id
	}
}

// blockedByMinReady reports whether update.min_ready forbids stopping a copy, and records why. Call it just before each
// stop. It accounts for the stops already planned in this pass, so several stops cannot add up to a violation.
func (d *decisionBuilder) blockedByMinReady(c *copyPlan, messagePrefix string) bool {
	why := d.view.minReadyRefusal(c)
	if why != "" {
		d.recordMinReadyWait(c, messagePrefix, why)
	}
	return why != ""
}

// recordMinReadyWait records that a copy waits for update.min_ready. This reason replaces the copy's other reasons.
func (d *decisionBuilder) recordMinReadyWait(c *copyPlan, messagePrefix, reason string) {
	c.minReadyWait = messagePrefix + ": " + reason
	d.out.Unplaced = slices.DeleteFunc(d.out.Unplaced, func(u topology.Unplaced) bool { return u.Copy == c.Key() })
	d.out.updateWaits = slices.DeleteFunc(d.out.updateWaits, func(key topology.CopyKey) bool { return key == c.Key() })
	d.recordUnplaced(c.Key(), c.minReadyWait)
}

// addMinReadyToStatus shows in an app's status which copies are due to stop, but must keep running to satisfy
// update.min_ready.
func (a *appPlan) addMinReadyToStatus(st *topology.AppStatus) {
	for _, c := range a.copies {
		if c.minReadyWait == "" {
			continue
		}
		id := c.Key().String()
		if i := slices.IndexFunc(st.Copies, func(cs topology.CopyStatus) bool { return cs.ID == id }); i >= 0 {
			st.Copies[i].Needed = c.minReadyWait
		}
	}
	if why := st.Needed(); why != "" && st.Why != "" {
		st.Why += "; " + why
	} else if why != "" {
		st.Why = why
	}
}

// WhyMinReadyBlocksStop returns why update.min_ready forbids stopping a copy, or "". It treats the copy as ready, because a host asks only
// about its ready copies.
func WhyMinReadyBlocksStop(s *state.State, obs state.Observations, key topology.CopyKey) string {
	view := newMeshView(s, obs)
	for _, a := range view.apps {
		if c := a.copyByNumber(key.N); a.Spec.Name == key.App && c != nil {
			c.ready = true // the host's report that the copy is ready may not have arrived yet
			return view.minReadyRefusal(c)
		}
	}
	return ""
}
