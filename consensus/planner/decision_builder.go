package planner

import (
	"maps"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// decisionBuilder collects the changes of one decision, in the order in which they are decided.
type decisionBuilder struct {
	view *meshView
	gate *massFailureGate

	ops       []placementOp
	atomicOps int // number of ops at the start that must go into one command, even beyond maxOps
	// When a group moves, dataHostChanges records the new home of those copies that are not
	// currently assigned to a host.
	dataHostChanges       []state.DataRelocation
	rollouts              []state.SetRollout // at most one for each app
	runs                  []state.RunRecord
	expiredJobs           []string // finished jobs to delete
	leftSecrets           []string // the secrets of deleted projects that are due for deletion
	leaseEnds             []state.EndLease
	addresses             []state.LeaseGrant
	transfers             []state.AdvanceTransfer
	mirrors               []state.Command // commands that change holders, begin recoveries, or begin and end one-off runs
	stages                []state.AdvanceRuleRollout
	unfit                 []state.UnfitHost // hosts on which an app's replacement copy has failed
	expiredBalanceEntries []uint64          // entries of the rebalance budget whose time window has expired
	failingHost           string            // the host that copies leave because they keep failing there
	granted               map[string]bool   // apps and addresses whose lease this decision grants
	out                   Decision
}

// newDecisionBuilder starts an empty decision. It records only whether automatic moves are paused after a mass failure, and when to
// check that again.
func newDecisionBuilder(view *meshView, gate *massFailureGate) *decisionBuilder {
	d := &decisionBuilder{view: view, gate: gate, granted: map[string]bool{}}
	d.out.GateShut, d.out.Calm = gate.shut, gate.enoughHealthy
	if gate.mayShut {
		d.wakeAfter(lateReportAge)
	}
	if gate.shut && gate.enoughHealthy {
		d.out.OpensIn = gateOpenDelay - view.obs.CalmFor
		d.wakeAfter(d.out.OpensIn)
	}
	return d
}

// placementOp is one change of a placement, with the move that results from it.
type placementOp struct {
	put      *state.Placement
	grant    *state.LeaseGrant // the singleton lease to grant together with the new placement; may be nil
	remove   topology.CopyKey  // the copy to remove, if put is nil
	remember bool              // the removed copy must return to its host
	move     *topology.Move
	transfer uint64 // id of the transfer that brought the copy's data to its new host; 0 if none
}

// updatePlacement gives an existing copy a new placement. If the host changes, it also records the move and its reason.
func (d *decisionBuilder) updatePlacement(a *appPlan, c *copyPlan, next state.Placement, reason string) {
	var move *topology.Move
	if c.Host != next.Host {
		move = &topology.Move{Copy: next.Key(), From: c.Host, To: next.Host, Reason: reason}
	}

	if c.host != nil && !c.runEnded {
		c.host.release(a, c.Placement)
	}
	next.Stopped, next.Departure, next.Ended = a.WantsCopyStopped(next), d.view.departureFor(c, next), c.endOfRunFor(next)
	c.Placement, c.host = next, d.view.byName[next.Host]
	c.host.reserve(a, next)
	if g := a.group; g != nil && !g.isPinned() {
		g.currentHost = c.host
	}

	c.changed, c.reported, c.reportCurrent, c.ready, c.healthy, c.runEnded, c.noPlaceReason = true, false, false, false, false, false, ""
	d.ops = append(d.ops, placementOp{put: &next, grant: d.leaseGrantFor(a, next), move: move})
	a.spreadCache = nil
}

// addPlacement places a new copy.
func (d *decisionBuilder) addPlacement(a *appPlan, next state.Placement) {
	c := &copyPlan{app: a, Placement: state.Placement{App: next.App, N: next.N, Host: next.Host}}
	d.updatePlacement(a, c, next, "")
	list := a.copyListFor(next)
	i, _ := findCopy(*list, next.N)
	*list = slices.Insert(*list, i, c)
}

// removePlacement removes the placement of a copy.
func (d *decisionBuilder) removePlacement(a *appPlan, c *copyPlan) {
	if !c.Stopped || !c.isConfirmedStopped() {
		d.view.orphans[c.Key()] = append(d.view.orphans[c.Key()], c.host) // the copy may run until its host has stopped it
	}
	if !c.runEnded {
		c.host.release(a, c.Placement)
	}
	remember := c.mustReturnToItsHost() && d.view.mayUseWriterLevel()
	if remember {
		entry := *a.AppEntry // record the host in the view, as topology.Apply will in the state
		entry.LastHosts = map[int]string{}
		maps.Copy(entry.LastHosts, a.LastHosts)
		entry.LastHosts[c.N], a.AppEntry = c.Host, &entry
	}
	isDropped := func(x *copyPlan) bool { return x == c }
	list := a.copyListFor(c.Placement)
	*list = slices.DeleteFunc(*list, isDropped)
	if i, stopped := slices.BinarySearch(a.StoppedCopies, c.N); stopped && !(c.host.MayStop && !c.Surge && len(a.copies) < a.want) {
		entry := *a.AppEntry // remove the copy from StoppedCopies in the view, as topology.Apply will in the state
		entry.StoppedCopies = slices.Delete(slices.Clone(a.StoppedCopies), i, i+1)
		a.AppEntry = &entry
	}
	d.ops = append(d.ops, placementOp{remove: c.Key(), remember: remember})
	a.spreadCache = nil
}

// restartInPlace restarts a copy on its host, at a version that fits there.
func (d *decisionBuilder) restartInPlace(a *appPlan, c *copyPlan, version string) {
	c.host.release(a, c.Placement)
	next := a.placementRequestFor(c.Key(), version, c.Ports).buildPlacement(c.host, version)
	c.host.reserve(a, c.Placement)
	if version == c.Version {
		next.Tried = c.Tried
		if next.Ports == nil {
			next.Ports = c.Ports // no port is free: keep the old ones
		}
	}
	d.updatePlacement(a, c, next, "")
}

// leaseGrantFor returns the lease grant that must accompany the placement of a singleton. It returns nil for other apps, for
// a stopped copy, and if the host already holds the lease.
func (d *decisionBuilder) leaseGrantFor(a *appPlan, next state.Placement) *state.LeaseGrant {
	h := d.view.byName[next.Host]
	if !a.Spec.Singleton || next.Stopped || a.holdsLease(h) {
		return nil
	}
	l := &a.lease
	g := &state.LeaseGrant{App: next.App, Host: next.Host, Boot: h.obs.Kernel, Prev: l.Token, Renewed: l.Renewed, Timers: d.view.obs.Timers.OrDefault()}
	// The rest of this decision sees the new lease.
	*l = lease{
		Lease:  state.Lease{App: next.App, Host: h.Name, HostID: h.ID, Boot: h.obs.Kernel, Timers: g.Timers},
		exists: true, live: true, left: g.Timers.Grace,
	}
	d.granted[next.App] = true
	return g
}

// markChangesSoFarAtomic makes all ops so far go into the next Place command, because a partial move of a group is inconsistent.
func (d *decisionBuilder) markChangesSoFarAtomic() { d.atomicOps = len(d.ops) }

// reachedChangeLimit reports whether the decision has reached its maximum number of placement changes.
func (d *decisionBuilder) reachedChangeLimit() bool { return len(d.ops) >= maxOps }

// setRollout records the next state of an app's rollout. The last call of a decision wins.
func (d *decisionBuilder) setRollout(a *appPlan, c state.SetRollout) {
	c.App, c.Rollout.Version, c.Rollout.Started = a.Spec.Name, a.Version, a.Rollout.Started
	entry := *a.AppEntry
	entry.Rollout = c.Rollout
	a.AppEntry = &entry
	i := slices.IndexFunc(d.rollouts, func(r state.SetRollout) bool { return r.App == c.App })
	if i < 0 {
		d.rollouts = append(d.rollouts, c)
		return
	}
	d.rollouts[i] = c
}

// recordUnplaced records the reason why a copy is not placed as it should be.
func (d *decisionBuilder) recordUnplaced(key topology.CopyKey, reason string) {
	d.out.Unplaced = append(d.out.Unplaced, topology.Unplaced{Copy: key, Reason: reason})
}

// recordNoCapacity records that a rollout is waiting for capacity. There are enough resources for the copy's old version,
// but not for its new one.
func (d *decisionBuilder) recordNoCapacity(a *appPlan, n *placementRequest, reason string) {
	d.recordUnplaced(n.key, reason)
	if a.capacityWaitReason == "" {
		a.capacityWaitReason, a.neverFits = n.key.String()+": "+reason, d.view.neverFits(n)
	}
}

// recordReplacementWithheld records why a copy stays on a lost host instead of being replaced.
func (d *decisionBuilder) recordReplacementWithheld(c *copyPlan, why string) {
	d.out.Withheld = append(d.out.Withheld, topology.Unplaced{Copy: c.Key(), Reason: "stays on " + c.Host + " although that is lost; " + why})
}

// recordBlockedByFreeze records that a freeze keeps a copy on a lost host.
func (d *decisionBuilder) recordBlockedByFreeze(c *copyPlan) {
	d.recordReplacementWithheld(c, frozenWhy)
	if d.out.Held == "" {
		d.out.Held = "host " + c.Host + " is lost, and its copies stay: " + frozenWhy
	}
}

// wakeAfter requests another decision after delay.
func (d *decisionBuilder) wakeAfter(delay time.Duration) {
	if delay > 0 && (d.out.Wake == 0 || delay < d.out.Wake) {
		d.out.Wake = delay
	}
}

// build turns the collected changes into commands. Placement changes beyond maxOps are left for the next decision, which
// is safe because any prefix of the list is consistent.
func (d *decisionBuilder) build() Decision {
	if ops := d.ops[:min(len(d.ops), max(maxOps, d.atomicOps))]; len(ops)+len(d.dataHostChanges) > 0 {
		d.out.Commands = append(d.out.Commands, state.Command{Place: d.placeCommand(ops)})
	}

	for _, x := range d.transfers {
		d.out.Commands = append(d.out.Commands, state.Command{SetTransfer: &x})
	}
	d.out.Commands = append(d.out.Commands, d.mirrors...)
	for _, s := range d.stages {
		d.out.Commands = append(d.out.Commands, state.Command{SetStage: &s})
	}
	for _, e := range d.leaseEnds {
		d.out.Commands = append(d.out.Commands, state.Command{EndLease: &e})
	}
	for _, g := range d.addresses {
		d.out.Commands = append(d.out.Commands, state.Command{GrantAddress: &g})
	}
	for _, r := range d.rollouts {
		d.out.Commands = append(d.out.Commands, state.Command{SetRollout: &r})
	}

	if len(d.view.goneOrphans) > 0 {
		d.out.Commands = append(d.out.Commands, state.Command{Sweep: &state.ForgetStoppedOrphans{Orphans: d.view.goneOrphans}})
	}
	if len(d.runs) > 0 {
		d.out.Commands = append(d.out.Commands, state.Command{RecordRuns: &state.RecordRuns{Runs: d.runs}})
	}

	for _, h := range d.view.hosts {
		if d.view.isDrained(h) {
			d.out.Commands = append(d.out.Commands, state.Command{SetDrain: &state.SetDrain{Host: h.Name, Drain: topology.DrainDrained}})
		}
	}

	if list, lines := checkpointsToCommit(d.view.state, d.view.hosts), d.view.lineagesToCommit(); len(list)+len(lines) > 0 {
		d.out.Commands = append(d.out.Commands, state.Command{RecordData: &state.StoreDataCheckpoints{Checkpoints: list, Lineages: lines}})
	}
	d.out.Rounds = d.view.finalMirrorSyncsByHost()

	for _, name := range d.expiredJobs {
		d.out.Commands = append(d.out.Commands, state.Command{DeleteApp: &state.DeleteApp{Name: name, DecidedAt: d.view.state.Revision()}})
	}
	for _, name := range d.leftSecrets {
		d.out.Commands = append(d.out.Commands, state.Command{DeleteSecret: &state.DeleteSecret{Name: name}})
	}
	return d.out
}

// placeCommand combines placement changes into a single Raft command, and records which of them move a copy to another host.
func (d *decisionBuilder) placeCommand(ops []placementOp) *state.UpdatePlacements {
	place := &state.UpdatePlacements{Expect: d.view.state.Revision(), Unfit: d.unfit, Returned: d.expiredBalanceEntries, Rehomed: d.dataHostChanges}
	if d.failingHost != "" {
		place.Repaid = d.view.obs.Repaid
	}

	for _, o := range ops {
		if o.put != nil {
			place.Put = append(place.Put, *o.put)
			if o.grant != nil {
				place.Grant = append(place.Grant, *o.grant)
			}
		} else {
			place.Remove = append(place.Remove, o.remove)
		}
		if o.remember {
			place.Remember = append(place.Remember, o.remove)
		}
		if from, ok := d.view.dataLeftBehind(o); ok || o.transfer != 0 {
			place.Rehomed = append(place.Rehomed, state.DataRelocation{Copy: o.put.Key(), Transfer: o.transfer})
			if o.move != nil && o.transfer == 0 {
				o.move.Reason = state.DescribeStartWithoutData(from)
			}
		}
		if o.move != nil {
			d.out.Moves, place.Moves = append(d.out.Moves, *o.move), append(place.Moves, *o.move)
		}
	}
	return place
}
