package planner

import (
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// showDataLossFor is how long the status shows that a copy started without its data, or may have
// lost writes.
const showDataLossFor = 7 * 24 * time.Hour

// addDataStatus adds the size, location and condition of each copy's data to the app's status.
func (sb *statusBuilder) addDataStatus(a *appPlan, st *topology.AppStatus) {
	sb.addRemediesOfBorrowedVolume(a, st)
	sb.addRemediesOfGroup(a, st)
	if !a.KeepsData() {
		return
	}
	for _, home := range a.Homes {
		key := topology.CopyKey{App: a.Spec.Name, N: home.N}
		data := topology.CopyData{Copy: key.String(), Host: home.Host, Stayed: home.Stayed, Moving: sb.dataTransferProgress(a, home), Number: home.Data.ID}
		data.Lineage, data.Missing, data.RestoreFailed = sb.view.lineageOf(a, home), home.Checkpoint.Missing != "", home.RestoreFailed
		if data.Missing {
			data.MissingVolume = path.Base(home.Checkpoint.Missing.First())
		}
		data.Available = sb.view.isDataAvailable(home)
		data.Stranded = sb.view.hostStoringData(&home) == nil && !a.MayStartWithoutData(home)
		data.Bytes, data.Written = dataUsage(sb.view.hostStoringData(&home), key, home.Checkpoint)

		if why := home.Checkpoint.Loss.Why; why != "" && !home.DataLossAcknowledged() && sb.view.obs.Now.Sub(time.UnixMilli(home.LossAt)) < showDataLossFor {
			data.Loss, data.FoundOlder = why, home.FoundOlder
			if st.State == topology.AppSteady && st.Why == "" {
				st.Why = fmt.Sprintf("%s may have lost writes: %s", key, why)
			}
		}
		if home.Older != nil {
			data.OlderHost, data.Emptied = home.Older.Host, time.UnixMilli(home.Older.At).UTC()
			if st.State == topology.AppSteady && st.Why == "" && sb.view.obs.Now.Sub(data.Emptied) < showDataLossFor {
				st.Why = fmt.Sprintf("%s began empty on %s; its older data is on %s", key, home.Host, home.Older.Host)
			}
		}

		sb.addMirrorStatus(a, home, &data, st)
		sb.addRestoreCandidate(a, home, &data)
		if !data.Available && sb.view.obs.Settled {
			first, _ := sb.view.dataToRecoverFirst(a, home)
			saved := sb.view.savedDataOf(a, home)
			data.Recovery, data.Unsaved, data.SavedOn = new(sb.recoveryOf(a, home)), first == a && !saved.exists(), saved.away
		}
		data.Stays = sb.staysOnCordonedHost[key]
		data.Client = a.canSafelyDiscardVolumes(home)
		data.Returns = sb.view.dataBeforeFailedDumpLoad(a, home).ID != ""

		// If the data is missing, unreachable or being moved, explain that in the copy's status message.
		for i, cs := range st.Copies {
			if cs.ID != data.Copy {
				continue
			}
			if sb.awaitsDataHost(a, home, cs) {
				hint := ""
				if data.Moving == nil {
					hint, st.Copies[i].Remedies = sb.lostDataHostHint(a, home)
				}
				st.Copies[i].Why += hint
				st.Copies[i].DataWait = sb.scheduler.dataWaitReason(a.placementRequestFor(key, a.Version, nil)) + hint
			}
			// Replace the host's message, because only the leader knows which other hosts have data to restore from.
			if data.Missing && cs.State == topology.CopyFailed {
				st.Copies[i].Remedies = sb.recoveryOf(a, home).String()
				st.Copies[i].Why = missingDataReason(home) + st.Copies[i].Remedies
			}
			// After cp has put files back, the host repeats the remedies of the failed start until the next one.
			if data.Available && home.Checkpoint.Loss.Why != "" && cs.State == topology.CopyFailed && strings.HasPrefix(cs.Why, topology.WhyDataMissing) {
				st.Copies[i].Why = "its data was missing at its last start; to try again: ganglion restart " + data.Copy
			}
			if c := a.copyByNumber(home.N); c != nil && c.obs.LoadFailed && !data.Returns {
				st.Copies[i].Why += "; to try again: ganglion restart " + data.Copy
			}
			if m := data.Moving; m != nil && m.From != "" {
				st.Copies[i].Why, st.Copies[i].DataWait = "starts on "+m.To+" from "+m.From, ""
				st.Copies[i].Remedies = ""
			} else if m != nil && cs.Why == "" {
				st.Copies[i].Why = "moves with its data to " + m.To
			}
		}
		st.Data = append(st.Data, data)
	}
}

// recoveryOf returns the ways to start a copy whose data is unavailable. Each copy that waits for that data shows the same
// ones. There are none until the hosts have reported to a new leader.
func (sb *statusBuilder) recoveryOf(a *appPlan, home state.Home) topology.Recovery {
	recovery, known := sb.recoveries[a.copyKey(home)]
	if !known && sb.view.obs.Settled {
		recovery = sb.scheduler.recoveryOf(a, home, userRequest{})
		sb.recoveries[a.copyKey(home)] = recovery
	}
	return recovery
}

// dataStuckOnCordonedHosts returns, by copy, why data could not leave its cordoned host in a drain.
func dataStuckOnCordonedHosts(v *meshView) map[topology.CopyKey]string {
	// Evacuating reserves capacity, so it needs a view of its own.
	scratch := sync.OnceValue(func() *scheduler { return newScheduler(newMeshView(v.state, v.obs)) })
	reasons := map[topology.CopyKey]string{}
	for _, h := range v.hosts {
		if h.obs.Cordon == "" || !h.obs.Alive || !slices.ContainsFunc(v.apps, func(a *appPlan) bool { return a.KeepsData() && h.copiesByApp[a.Spec.Name] > 0 }) {
			continue
		}
		_, stay := scratch().evacuate(scratch().view.byName[h.Name], false)
		for _, u := range stay {
			reasons[u.Copy] = u.Reason
		}
	}
	return reasons
}

// addRemediesOfGroup adds the remedies for the data of a group to the copies that have no data of their own.
func (sb *statusBuilder) addRemediesOfGroup(a *appPlan, st *topology.AppStatus) {
	awaited := sb.view.dataThatGroupAwaits(a.group)
	if len(awaited) == 0 || a.Stopped {
		return
	}
	hint, remedies := sb.lostDataHostHint(a.group.member(awaited[0].App), awaited[0].Home)
	for i, c := range st.Copies {
		hasData := slices.ContainsFunc(a.Homes, func(h state.Home) bool { return a.KeepsData() && a.copyKey(h).String() == c.ID })
		if !hasData && (c.Host == "" && sb.view.obs.Settled || c.State == topology.CopyLost) {
			st.Copies[i].Why, st.Copies[i].Remedies = c.Why+hint, remedies
		}
	}
}

// addRemediesOfBorrowedVolume adds the remedies for a missing volume of another app to the copies that have failed for it. The
// owner may have no copy whose status could show them.
func (sb *statusBuilder) addRemediesOfBorrowedVolume(a *appPlan, st *topology.AppStatus) {
	for _, name := range slices.Sorted(maps.Keys(a.Spec.Volumes)) {
		app, _, borrowed := a.Spec.Volumes[name].Lender(name)
		if !borrowed || a.group == nil || a.group.member(app) == nil || !a.group.member(app).lacksData(0) {
			continue
		}

		owner := a.group.member(app)
		home, _ := owner.DataLocation(0)
		cause := fmt.Sprintf("volume %s has its files in the data of %s: %s", name, owner.copyKey(home), missingDataReason(home))
		for i, c := range st.Copies {
			if c.State == topology.CopyFailed {
				st.Copies[i].Remedies = sb.recoveryOf(owner, home).String()
				st.Copies[i].Why = cause + st.Copies[i].Remedies
			}
		}
		return
	}
}

// missingDataReason names the first volume directory that a copy's host has lost. Only the host's event has the whole path.
func missingDataReason(home state.Home) string {
	return topology.WhyDataMissing + "its directory " + home.Checkpoint.Missing.First() + " is gone"
}

// awaitsDataHost reports whether a copy cannot run because the host with its data is off, or was removed.
func (sb *statusBuilder) awaitsDataHost(a *appPlan, home state.Home, cs topology.CopyStatus) bool {
	if dataHost := sb.view.hostStoringData(&home); dataHost != nil && dataHost.obs.Alive || a.Stopped || a.MayStartWithoutData(home) {
		return false
	}
	// the copy is already being moved, and waits for its lease rather than for the host
	if _, moves := sb.view.state.Transfer(a.copyKey(home)); moves && a.lease.live {
		return false
	}
	return cs.Host == "" && sb.view.obs.Settled || cs.State == topology.CopyLost && !a.Spec.PerHost
}

// addRestoreCandidate sets d.Kept to the best leftover data from which the copy could be restored. It does so only if the copy's own
// data is unavailable or may be incomplete.
func (sb *statusBuilder) addRestoreCandidate(a *appPlan, home state.Home, d *topology.CopyData) {
	available := sb.view.isDataAvailable(home)
	if available && d.Loss == "" && home.Older == nil {
		return
	}
	list := slices.DeleteFunc(sb.view.restorableLeftoverData(a.Spec, home.N), func(k topology.KeptData) bool {
		return k.Relation == topology.RelationUnrelated || available && k.Relation != topology.RelationForked
	})
	if len(list) > 0 {
		d.Kept = new(pickDataToRestore(list))
	}
}

// dataTransferProgress returns the progress of a copy's transfer, or nil if there is none.
func (sb *statusBuilder) dataTransferProgress(a *appPlan, home state.Home) *topology.Moving {
	transfer, ok := sb.view.state.Transfer(a.copyKey(home))
	if !ok {
		return nil
	}
	o := sb.view.byName[transfer.To].obs.Transfers[transfer.ID]
	switch {
	case !sb.view.obs.Hosts[transfer.To].Alive:
		o.Why = "waits for " + transfer.To + ", which is off"
	case !sb.view.obs.Hosts[transfer.From].Alive && !transfer.Empty && !transfer.RestoresSavedData() && !o.Done:
		o.Why = fmt.Sprintf("waits for %s, which has its data and is off; start that host%s", transfer.From,
			sb.scheduler.recoveryOf(a, home, userRequest{host: transfer.To, leavesAHome: true}))
	}
	m := &topology.Moving{To: transfer.To, Bytes: o.Bytes, Total: o.Total, Stopped: transfer.Final, Why: o.Why}
	if transfer.RestoresSavedData() {
		m.From = transfer.Source.String()
	}
	return m
}

// placementRequestForMove returns a copy's requirements for the host that it moves to. It ignores where the copy's data is now,
// and any destination that was requested before.
func (a *appPlan) placementRequestForMove(c *copyPlan) *placementRequest {
	n := a.placementRequestFor(c.Key(), c.Version, c.Ports)
	n.unbind()
	n.requestedHost, n.moving = "", true
	return n
}

// Evacuation chooses new hosts for the copies that have their data on the given host, and explains why some must stay. It
// never concentrates an app's copies so much that one host failure would break the app's quorum.
func Evacuation(s *state.State, obs state.Observations, host string) (moves []state.MoveCopy, stay []topology.Unplaced) {
	view := newMeshView(s, obs)
	return newScheduler(view).evacuate(view.byName[host], false)
}

// evacuate chooses new hosts for the copies that have their data on the source host. Unless allowQuorumRisk is set, it
// avoids moves after which one host failure would break an app's quorum.
func (sc *scheduler) evacuate(source *hostPlan, allowQuorumRisk bool) (moves []state.MoveCopy, stay []topology.Unplaced) {
	view := sc.view

	for _, g := range view.groups {
		if len(g.homes) == 0 || len(g.moves) > 0 || g.currentHost != source || source == nil {
			continue
		}
		key, to := g.homes[0].Key(), sc.bestOtherHost(g)
		if c := g.copyWithMountHome(); c != nil {
			stay = append(stay, topology.Unplaced{Copy: key, Reason: c.mountHomeReason()})
			continue
		}
		if why := g.whyAbsentMemberHolds(view, nil); why != "" {
			stay = append(stay, topology.Unplaced{Copy: key, Reason: why})
			continue
		}
		if why := g.apps[0].failedMoveReason(); why != "" && source.Drain != topology.DrainNone {
			stay = append(stay, topology.Unplaced{Copy: key, Reason: why})
			continue
		}
		if to == nil {
			stay = append(stay, topology.Unplaced{Copy: key, Reason: "no host will do for its " + g.String() + ": " + sc.whyOtherHostsRefuseGroup(g)})
			continue
		}
		for _, c := range g.copies() {
			to.reserve(c.app, c.app.placementRequestForGroupMove(c.N, c.Version, c.Ports).buildPlacement(to, c.Version))
		}
		for _, a := range g.apps {
			a.dataTarget = to
		}
		moves = append(moves, state.MoveCopy{App: key.App, N: key.N, Host: to.Name})
	}

	// The remaining apps need not share a host, so choose a destination for each copy separately.
	for _, a := range view.apps {
		if !a.KeepsData() || a.Spec.PerHost || a.group != nil || source == nil {
			continue
		}
		for _, c := range a.copies {
			if c.host != source || view.isTransferring(c) {
				continue
			}
			if c.hasMountHome() {
				stay = append(stay, topology.Unplaced{Copy: c.Key(), Reason: c.mountHomeReason()})
				continue
			}
			if why := a.failedMoveReason(); why != "" && source.Drain != topology.DrainNone {
				stay = append(stay, topology.Unplaced{Copy: c.Key(), Reason: why})
				continue
			}
			n := a.placementRequestForMove(c)
			n.avoidHosts = []string{source.Name}
			to := sc.choose(n)
			if to == nil {
				stay = append(stay, topology.Unplaced{Copy: c.Key(), Reason: sc.refusal(n)})
				continue
			}
			if !allowQuorumRisk && a.risksQuorumOn(c.N, to) {
				why := fmt.Sprintf("%s; join another host, or accept that with ganglion move %s %s", a.quorumRiskText(to.Name), c.Key(), to.Name)
				stay = append(stay, topology.Unplaced{Copy: c.Key(), Reason: why})
				continue
			}
			next := n.buildPlacement(to, c.Version)
			to.reserve(a, next)
			a.spreadCache, a.dataTarget = nil, to
			moves = append(moves, state.MoveCopy{App: c.App, N: c.N, Host: to.Name, Paced: true})
		}
	}
	return moves, stay
}

// dataUsage returns the size of a copy's data and the time of its last write. If the host has not reported them to this
// leader, it uses the values last saved in the Raft state.
func dataUsage(h *hostPlan, key topology.CopyKey, c state.Checkpoint) (int64, time.Time) {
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
