package planner

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// waitsToChange begins the reason of a copy whose update is held.
const waitsToChange = "waits to be changed"

// staysReady reports whether a regular copy counts for update.min_ready: it is ready, nothing is about
// to stop it, and its host is not in doubt. Surge copies never count, so they may be dropped freely.
func (c *copyPlan) staysReady() bool {
	return c.ready && !c.taken && !c.host.goesDown && !c.host.obs.Suspect && c.host.obs.ReportAge < reportLate
}

// returnsSoon reports whether a copy is down only for an orderly start or move.
func (c *copyPlan) returnsSoon() bool {
	return !c.ready && c.host.fresh && !c.idle() && !c.fails() && (!c.seen || c.obs.Age < c.app.timeout)
}

// tooFewWithout returns why update.min_ready keeps some copies of one app running, or "". It never
// keeps a copy that is not ready. The text has no times, because each new text emits an event.
func (v *meshView) tooFewWithout(stop ...*copyPlan) string {
	i := slices.IndexFunc(stop, func(c *copyPlan) bool { return c.ready && !c.done })
	if i < 0 || stop[i].app.minReady == 0 {
		return ""
	}
	a, left, remedy := stop[i].app, 0, ""
	for _, c := range a.copies {
		switch {
		case slices.Contains(stop, c):
		case c.staysReady():
			left++
		case remedy == "":
			remedy = c.remedy()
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
		a.Spec.Name, a.minReady, copiesText(left, "copy", "copies"), cmp.Or(remedy, "run more copies on other hosts"))
}

// remedy returns how a copy comes to count for update.min_ready again.
func (c *copyPlan) remedy() string {
	switch id := c.Key().String(); {
	case c.idle():
		return "start " + id
	case c.host.goesDown, c.ready, c.returnsSoon():
		return "wait for " + id
	case !c.host.fresh:
		return "bring back host " + c.Host + " with " + id
	default:
		return "mend " + id
	}
}

// keeps reports whether update.min_ready keeps a copy running, and records why. Each planner asks
// just before it stops a copy, and the view has all earlier stops, so disruptions do not add up.
func (d *draft) keeps(c *copyPlan, waitsTo string) bool {
	why := d.view.tooFewWithout(c)
	if why != "" {
		d.keep(c, waitsTo, why)
	}
	return why != ""
}

// keep records that a copy waits for update.min_ready. That replaces its other reasons.
func (d *draft) keep(c *copyPlan, waitsTo, why string) {
	c.waits = waitsTo + ": " + why
	d.out.Unplaced = slices.DeleteFunc(d.out.Unplaced, func(u topology.Unplaced) bool { return u.Copy == c.Key() })
	d.unplaced(c.Key(), c.waits)
}

// markKept adds the copies that a decision has kept running to the status of their app.
func (a *appPlan) markKept(st *topology.AppStatus) {
	for _, c := range a.copies {
		if c.waits == "" {
			continue
		}
		id := c.Key().String()
		if i := slices.IndexFunc(st.Copies, func(cs topology.CopyStatus) bool { return cs.ID == id }); i >= 0 {
			st.Copies[i].Needed = c.waits
		}
	}
	if why := st.Needed(); why != "" && st.Why != "" {
		st.Why += "; " + why
	} else if why != "" {
		st.Why = why
	}
}

// Needed returns why update.min_ready forbids a host to stop a copy that it sees ready, or "".
func Needed(s *topology.State, obs topology.Observations, key topology.CopyKey) string {
	view := newMeshView(s, obs)
	for _, a := range view.apps {
		if c := a.copy(key.N); a.Spec.Name == key.App && c != nil {
			c.ready = true // its report may be on the way
			return view.tooFewWithout(c)
		}
	}
	return ""
}
