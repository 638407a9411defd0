package planner

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// showDataLossFor is how long the status shows that a copy started without its data, or may have
// lost writes.
const showDataLossFor = 7 * 24 * time.Hour

// addDataStatus adds the size, location and condition of each copy's data to the app's status.
func (sb *statusBuilder) addDataStatus(a *appPlan, st *topology.AppStatus) {
	if !a.KeepsData() {
		return
	}
	for _, h := range a.Homes {
		key := topology.CopyKey{App: a.Spec.Name, N: h.N}
		d := topology.CopyData{Copy: key.String(), Host: h.Host, Stayed: h.Stayed, Moving: sb.transferProgress(a, h), Number: h.Data.ID}
		d.Lineage, d.Missing, d.RestoreFailed = sb.view.lineageOf(a, h), h.Checkpoint.Missing != "", h.RestoreFailed
		d.Bytes, d.Written = dataUsage(sb.view.homeHost(&h), key, h.Checkpoint)

		if why := h.Checkpoint.Loss.Why; why != "" && !h.LossIsDismissed() && sb.view.obs.Now.Sub(time.UnixMilli(h.LossAt)) < showDataLossFor {
			d.Loss = why
			if st.State == topology.AppSteady && st.Why == "" {
				st.Why = fmt.Sprintf("%s may have lost writes: %s", key, why)
			}
		}
		if h.Older != nil {
			d.OlderHost, d.Emptied = h.Older.Host, time.UnixMilli(h.Older.At).UTC()
			if st.State == topology.AppSteady && st.Why == "" && sb.view.obs.Now.Sub(d.Emptied) < showDataLossFor {
				st.Why = fmt.Sprintf("%s began empty on %s; its older data is on %s", key, h.Host, h.Older.Host)
			}
		}

		sb.addMirrorStatus(a, h, &d, st)
		sb.addKeptData(a, h, &d)
		d.Client = a.losesNothingIfEmptied(h)
		d.Returns = sb.view.dataBeforeFailedDumpLoad(a, h).ID != ""

		// If the data is missing, unreachable or being moved, explain that in the copy's status message.
		for i, cs := range st.Copies {
			if cs.ID != d.Copy {
				continue
			}
			st.Copies[i].Why = addDataDetails(d, cs.Why, sb.view.obs.Now)
			if sb.awaitsDataHost(a, h, cs) {
				hint := ""
				if d.Moving == nil {
					hint = sb.lostDataHostHint(a, h)
				}
				st.Copies[i].Why += hint
				st.Copies[i].DataWait = addDataDetails(d, sb.scheduler.dataWaitReason(a.placementNeedFor(key, a.Version, nil)), sb.view.obs.Now) + hint
			}
			// The host's error message ends with suggested fixes. Replace them, because only the leader knows which other
			// hosts have data to restore from.
			if cause, _, _ := strings.Cut(cs.Why, "; "); d.Missing && cs.State == topology.CopyFailed {
				st.Copies[i].Why = cause + sb.view.dataLossRemedies(a, h, h.Host).String()
			}
			if c := a.copyByNumber(h.N); c != nil && c.obs.LoadFailed && !d.Returns {
				st.Copies[i].Why += "; to try again: ganglion restart " + d.Copy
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

// awaitsDataHost reports whether a copy cannot run because the host with its data is off, or was removed.
func (sb *statusBuilder) awaitsDataHost(a *appPlan, h topology.Home, cs topology.CopyStatus) bool {
	if home := sb.view.homeHost(&h); home != nil && home.obs.Alive || a.Stopped || a.BeginsWithout(h) {
		return false
	}
	if _, moves := sb.view.state.Transfer(a.copyKey(h)); moves && a.lease.live { // the copy is already being moved, and waits for its lease rather than for the host
		return false
	}
	return cs.Host == "" && sb.view.obs.Settled || cs.State == topology.CopyLost && !a.Spec.PerHost
}

// addKeptData sets d.Kept to the best leftover data from which the copy could be restored. It does so only if the copy's own
// data is unavailable or may be incomplete.
func (sb *statusBuilder) addKeptData(a *appPlan, h topology.Home, d *topology.CopyData) {
	has := sb.view.isDataAvailable(h)
	if has && d.Loss == "" && h.Older == nil {
		return
	}
	list := slices.DeleteFunc(sb.view.keptDataOf(a.Spec, h.N), func(k topology.KeptData) bool {
		return k.Relation == topology.RelationUnrelated || has && k.Relation != topology.RelationForked
	})
	if len(list) > 0 {
		d.Kept = new(bestKeptData(list))
	}
}

// transferProgress returns the progress of a copy's transfer, or nil if there is none.
func (sb *statusBuilder) transferProgress(a *appPlan, h topology.Home) *topology.Moving {
	x, ok := sb.view.state.Transfer(a.copyKey(h))
	if !ok {
		return nil
	}
	o := sb.view.byName[x.To].obs.Transfers[x.ID]
	switch {
	case !sb.view.obs.Hosts[x.To].Alive:
		o.Why = "waits for " + x.To + ", which is off"
	case !sb.view.obs.Hosts[x.From].Alive && !x.Empty && !x.Recovers() && !o.Done:
		o.Why = fmt.Sprintf("waits for %s, %s and is off; start that host%s", x.From, hasDataText, sb.view.dataLossRemedies(a, h, x.To))
	}
	m := &topology.Moving{To: x.To, Bytes: o.Bytes, Total: o.Total, Stopped: x.Final, Why: o.Why}
	if x.Recovers() {
		m.From = x.Source.String()
	}
	return m
}

// MoveTo returns why a host would refuse a copy that a user moves there, or "" if the host would take the copy.
func MoveTo(s *topology.State, obs topology.Observations, key topology.CopyKey, host string) string {
	view := newMeshView(s, obs)
	for _, a := range view.apps {
		if h := view.byName[host]; a.Spec.Name == key.App && a.group != nil && h != nil && h != a.group.site {
			return a.group.whyDoesNotFitOn(h, false)
		}
		i, ok := findCopy(a.copies, key.N)
		if h := view.byName[host]; a.Spec.Name == key.App && ok && a.group == nil && h != nil && h != a.copies[i].host {
			return h.refusal(a.placementNeedForMove(a.copies[i]))
		}
		if a.Spec.Name == key.App && !ok && topology.Barred(s, key.App, host) { // the copy is not placed, so only its data would move
			return "refused by " + optInRule
		}
	}
	return ""
}

// placementNeedForMove returns a copy's requirements for the host that it moves to. It ignores where the copy's data is now,
// and any destination that was requested before.
func (a *appPlan) placementNeedForMove(c *copyPlan) *placementNeed {
	n := a.placementNeedFor(c.Key(), c.Version, c.Ports)
	n.home, n.goal, n.moving = nil, "", true
	return n
}

// Evacuation chooses new hosts for the copies that have their data on the given host, and explains why some must stay. It
// never concentrates an app's copies so much that one host failure would break the app's quorum.
func Evacuation(s *topology.State, obs topology.Observations, host string) (moves []topology.MoveCopy, stay []topology.Unplaced) {
	view := newMeshView(s, obs)
	return (&scheduler{view, newFailureGate(view)}).evacuate(view.byName[host], false)
}

// evacuate chooses new hosts for the copies that have their data on the source host. Unless allowQuorumRisk is set, it
// avoids moves after which one host failure would break an app's quorum.
func (sc *scheduler) evacuate(own *hostPlan, mayCrowd bool) (moves []topology.MoveCopy, stay []topology.Unplaced) {
	view := sc.view

	for _, g := range view.groups {
		if len(g.homes) == 0 || len(g.moves) > 0 || g.site != own || own == nil {
			continue
		}
		key, to := g.homes[0].Key(), sc.bestOtherHost(g)
		if to == nil {
			stay = append(stay, topology.Unplaced{Copy: key, Reason: "no host will do for its " + g.String() + ": " + sc.whyOtherHostsRefuseGroup(g)})
			continue
		}
		for _, c := range g.copies() {
			to.reserve(c.app, c.app.placementNeedForGroupMove(c.N, c.Version, c.Ports).placeOn(to, c.Version))
		}
		for _, a := range g.apps {
			a.dataTarget = to
		}
		moves = append(moves, topology.MoveCopy{App: key.App, N: key.N, Host: to.Name})
	}

	// The remaining apps need not share a host, so choose a destination for each copy separately.
	for _, a := range view.apps {
		if !a.KeepsData() || a.Spec.PerHost || a.group != nil || own == nil {
			continue
		}
		for _, c := range a.copies {
			if c.host != own || view.isTransferring(c) {
				continue
			}
			n := a.placementNeedForMove(c)
			n.avoidHosts = []string{own.Name}
			to := sc.choose(n)
			if to == nil {
				stay = append(stay, topology.Unplaced{Copy: c.Key(), Reason: sc.refusal(n)})
				continue
			}
			if !mayCrowd && a.risksQuorumOn(c.N, to) {
				why := fmt.Sprintf("%s; join another host, or accept that with ganglion move %s %s", a.quorumRiskText(to.Name), c.Key(), to.Name)
				stay = append(stay, topology.Unplaced{Copy: c.Key(), Reason: why})
				continue
			}
			next := n.placeOn(to, c.Version)
			to.reserve(a, next)
			a.spreadCache, a.dataTarget = nil, to
			moves = append(moves, topology.MoveCopy{App: c.App, N: c.N, Host: to.Name, Paced: true})
		}
	}
	return moves, stay
}

// addDataDetails adds the size and age of a copy's data to a reason.
func addDataDetails(d topology.CopyData, why string, now time.Time) string {
	if d.Bytes == 0 && d.Written.IsZero() {
		return why
	}
	text := topology.DataSize(d.Bytes)
	if !d.Written.IsZero() && !now.IsZero() {
		text += ", written " + topology.Ago(now.Sub(d.Written))
	}
	return strings.Replace(why, hasDataText, hasDataText+" ("+text+")", 1)
}

// dataUsage returns the size of a copy's data and the time of its last write. If the host has not reported them to this
// leader, it uses the values last saved in the Raft state.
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
