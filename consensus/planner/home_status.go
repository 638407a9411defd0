package planner

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// showEmptyFor is how long the status shows that a copy started without its data, or may have
// lost writes.
const showEmptyFor = 7 * 24 * time.Hour

// addData adds the data of an app's copies to its status.
func (sb *statusBuilder) addData(a *appPlan, st *topology.AppStatus) {
	if !a.KeepsData() {
		return
	}
	for _, h := range a.Homes {
		key := topology.CopyKey{App: a.Spec.Name, N: h.N}
		d := topology.CopyData{Copy: key.String(), Host: h.Host, Stayed: h.Stayed, Moving: sb.moving(a, h), Number: h.Data.ID}
		d.Lineage, d.Missing = sb.view.lineageOf(a, h), h.Checkpoint.Missing != ""
		d.Bytes, d.Written = dataUsage(sb.view.homeHost(&h), key, h.Checkpoint)
		if why := h.Checkpoint.Loss.Why; why != "" && sb.view.obs.Now.Sub(time.UnixMilli(h.LossAt)) < showEmptyFor {
			d.Loss = why
			if st.State == topology.AppSteady && st.Why == "" {
				st.Why = fmt.Sprintf("%s may have lost writes: %s", key, why)
			}
		}
		if h.Older != nil {
			d.OlderHost, d.Emptied = h.Older.Host, time.UnixMilli(h.Older.At).UTC()
			if st.State == topology.AppSteady && st.Why == "" && sb.view.obs.Now.Sub(d.Emptied) < showEmptyFor {
				st.Why = fmt.Sprintf("%s began empty on %s; its older data is on %s", key, h.Host, h.Older.Host)
			}
		}
		sb.addMirror(a, h, &d, st)
		sb.addKept(a, h, &d)
		for i, cs := range st.Copies {
			if cs.ID != d.Copy {
				continue
			}
			st.Copies[i].Why = showData(d, cs.Why, sb.view.obs.Now)
			if sb.awaitsHome(a, h, cs) {
				hint := ""
				if d.Moving == nil {
					hint = sb.lossHint(a, h)
				}
				st.Copies[i].Why += hint
				st.Copies[i].DataWait = showData(d, sb.scheduler.dataWaitReason(a.need(key, a.Version, nil)), sb.view.obs.Now) + hint
			}
			if cause, _, _ := strings.Cut(cs.Why, "; "); d.Missing && cs.State == topology.CopyFailed { // its host knows no other host's data
				st.Copies[i].Why = cause + sb.view.remedies(a, h, h.Host).String()
			}
			if m := d.Moving; m != nil && m.From != "" {
				st.Copies[i].Why, st.Copies[i].DataWait = "starts on "+m.To+" from "+m.From, ""
			} else if m != nil && cs.Why == "" {
				st.Copies[i].Why = "moves with its data to " + m.To
			}
		}
		st.Data = append(st.Data, d)
	}
}

// awaitsHome reports whether a copy cannot run because the host with its data is off, or was removed.
func (sb *statusBuilder) awaitsHome(a *appPlan, h topology.Home, cs topology.CopyStatus) bool {
	if home := sb.view.homeHost(&h); home != nil && home.obs.Alive || a.Stopped || a.BeginsWithout(h) {
		return false
	}
	if _, moves := sb.view.state.Transfer(a.key(h)); moves && a.lease.live { // it waits for the lease
		return false
	}
	return cs.Host == "" && sb.view.obs.Settled || cs.State == topology.CopyLost && !a.Spec.PerHost
}

// addKept sets CopyData.Kept.
func (sb *statusBuilder) addKept(a *appPlan, h topology.Home, d *topology.CopyData) {
	has := sb.view.hasData(h)
	if has && d.Loss == "" && h.Older == nil {
		return
	}
	list := slices.DeleteFunc(sb.view.keptOf(a.Spec, h.N), func(k topology.KeptData) bool { return has && k.Relation != topology.RelationForked })
	if len(list) > 0 {
		d.Kept = new(bestKept(list))
	}
}

// moving returns the progress of a copy's transfer, or nil if there is none.
func (sb *statusBuilder) moving(a *appPlan, h topology.Home) *topology.Moving {
	x, ok := sb.view.state.Transfer(a.key(h))
	if !ok {
		return nil
	}
	o := sb.view.byName[x.To].obs.Transfers[x.ID]
	switch {
	case !sb.view.obs.Hosts[x.To].Alive:
		o.Why = "waits for " + x.To + ", which is off"
	case !sb.view.obs.Hosts[x.From].Alive && !x.Empty && !x.Recovers() && !o.Done:
		o.Why = fmt.Sprintf("waits for %s, %s and is off; start that host%s", x.From, hasDataText, sb.view.remedies(a, h, x.To))
	}
	m := &topology.Moving{To: x.To, Bytes: o.Bytes, Total: o.Total, Stopped: x.Final, Why: o.Why}
	if x.Recovers() {
		m.From = x.Source.String()
	}
	return m
}

// MoveTo returns why a host would not take a copy that a user moves there; empty if it would.
func MoveTo(s *topology.State, obs topology.Observations, key topology.CopyKey, host string) string {
	view := newMeshView(s, obs)
	for _, a := range view.apps {
		if h := view.byName[host]; a.Spec.Name == key.App && a.group != nil && h != nil && h != a.group.site {
			return a.group.tryHost(h, false)
		}
		i, ok := findCopy(a.copies, key.N)
		if h := view.byName[host]; a.Spec.Name == key.App && ok && a.group == nil && h != nil && h != a.copies[i].host {
			return h.refuses(a.freeNeed(a.copies[i]))
		}
		if a.Spec.Name == key.App && !ok && topology.Barred(s, key.App, host) { // only its data would move
			return "refused by " + optInRule
		}
	}
	return ""
}

// freeNeed returns a copy's requirements for the target of a transfer.
func (a *appPlan) freeNeed(c *copyPlan) *need {
	n := a.need(c.Key(), c.Version, c.Ports)
	n.home, n.goal, n.moving = nil, "", true
	return n
}

// Evacuation chooses hosts for the copies that stay on a host with their data, and says why
// some have none.
func Evacuation(s *topology.State, obs topology.Observations, host string) (moves []topology.MoveCopy, stay []topology.Unplaced) {
	view := newMeshView(s, obs)
	return (&scheduler{view, newFailureGate(view)}).evacuate(view.byName[host])
}

func (sc *scheduler) evacuate(own *hostPlan) (moves []topology.MoveCopy, stay []topology.Unplaced) {
	view := sc.view
	for _, g := range view.groups {
		if len(g.homes) == 0 || len(g.moves) > 0 || g.site != own || own == nil {
			continue
		}
		key, to := g.homes[0].Key(), sc.otherHost(g)
		if to == nil {
			stay = append(stay, topology.Unplaced{Copy: key, Reason: "no host will do for its " + g.String() + ": " + sc.otherHostRefusal(g)})
			continue
		}
		for _, c := range g.copies() {
			to.take(c.app, c.app.looseNeed(c.N, c.Version, c.Ports).placeOn(to, c.Version))
		}
		for _, a := range g.apps {
			a.bound = to
		}
		moves = append(moves, topology.MoveCopy{App: key.App, N: key.N, Host: to.Name})
	}
	for _, a := range view.apps {
		if !a.KeepsData() || a.Spec.PerHost || a.group != nil || own == nil {
			continue
		}
		for _, c := range a.copies {
			if c.host != own || view.transferring(c) {
				continue
			}
			n := a.freeNeed(c)
			n.tried = []string{own.Name}
			to := sc.choose(n)
			if to == nil {
				stay = append(stay, topology.Unplaced{Copy: c.Key(), Reason: sc.refusal(n)})
				continue
			}
			next := n.placeOn(to, c.Version)
			to.take(a, next)
			a.spreads, a.bound = nil, to
			moves = append(moves, topology.MoveCopy{App: c.App, N: c.N, Host: to.Name, Paced: true})
		}
	}
	return moves, stay
}

// showData adds the size and age of a copy's data to a reason.
func showData(d topology.CopyData, why string, now time.Time) string {
	if d.Bytes == 0 && d.Written.IsZero() {
		return why
	}
	text := topology.DataSize(d.Bytes)
	if !d.Written.IsZero() && !now.IsZero() {
		text += ", written " + topology.Ago(now.Sub(d.Written))
	}
	return strings.Replace(why, hasDataText, hasDataText+" ("+text+")", 1)
}

// dataUsage returns the size of a copy's data and the time of its last write. If the host has
// not reported them to this leader, they come from the checkpoint.
func dataUsage(h *hostPlan, key topology.CopyKey, c topology.Checkpoint) (int64, time.Time) {
	if h != nil {
		if o := h.obs.Copies[key]; o.DataBytes != 0 || !o.DataWritten.IsZero() {
			return o.DataBytes, o.DataWritten
		}
	}
	if c.Written == 0 || c.Filled == "" || c.Missing != "" {
		return 0, time.Time{}
	}
	return c.Bytes, time.UnixMilli(c.Written).UTC()
}
