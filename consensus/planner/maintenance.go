package planner

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// unsafeRebootTimeout limits the wait when a reboot is blocked at the last moment, for example because another voter has
// failed. The host's apps may already be stopped, so the reboot is abandoned after this time.
const unsafeRebootTimeout = 30 * intent.Second

// MaintenanceDecision is the result of Maintain.
type MaintenanceDecision struct {
	Set   *state.SetMaintenance // the command to commit now, or nil
	Host  string                // the host that is being rebooted or upgraded, or is next
	Waits string                // the reason why the maintenance waits, as in "web/2 has not moved yet"
}

// Maintain decides the next step of a rolling reboot or upgrade of hosts. It only advances the current host from one phase
// to the next. The main planner reacts to each phase by moving copies.
func Maintain(s *state.State, obs state.Observations) MaintenanceDecision {
	m := s.Maintenance()
	if !m.Active() {
		return MaintenanceDecision{}
	}
	view := newMeshView(s, obs)
	name := cmp.Or(m.Host, view.maintenanceOrder(m.Step, m.Pending())[0])
	if !obs.Settled {
		return MaintenanceDecision{Host: name, Waits: "the hosts have yet to report to the new leader"}
	}
	p := &maintenancePlanner{view: view, scheduler: newScheduler(view), maintenance: m, host: view.byName[name]}
	p.scheduler.markCopiesWithNoHost()
	p.maintenance.Host = name
	return p.plan()
}

// MaintenanceSequence returns hosts with the leader last.
func MaintenanceSequence(hosts []string, leader string) []string {
	return slices.SortedStableFunc(slices.Values(hosts), func(a, b string) int { return countIf(a == leader) - countIf(b == leader) })
}

// maintenancePlanner holds the state of one Maintain call.
type maintenancePlanner struct {
	view        *meshView
	scheduler   *scheduler
	maintenance state.Maintenance
	host        *hostPlan // nil if the host was removed from the mesh
}

func (p *maintenancePlanner) plan() MaintenanceDecision {
	if p.host == nil {
		return p.decideToFail("it was removed from the mesh")
	}
	report := p.host.obs.Maintenance
	switch phase := p.maintenance.Phase; {
	case report != nil && report.Failed == p.maintenance.ID:
		return p.decideToFail(report.Why)
	case phase == topology.HostReturning:
		return p.awaitHealthy()
	case p.isStepDone() && phase == "":
		return p.decideToAdvance(topology.HostFinished)
	case p.isStepDone() && p.host.reporting:
		return p.decideToAdvance(topology.HostReturning)
	case phase == topology.HostOrdered:
		return p.decideToWait(p.stepPendingReason())
	case phase == topology.HostStopping:
		return p.stopApps()
	case p.view.obs.Freeze.All:
		return MaintenanceDecision{Host: p.maintenance.Host, Waits: "the mesh is frozen (ganglion thaw)"}
	case phase == topology.HostMoving:
		if why := cmp.Or(p.unsafeReason(), p.minReadyRefusal(), p.drainPendingReason(), p.leadershipWaitReason()); why != "" {
			return p.decideToWait(why)
		}
		return p.decideToAdvance(topology.HostStopping)
	}
	return p.begin()
}

// isStepDone reports whether the host has rebooted, by whatever cause, or runs the new version.
func (p *maintenancePlanner) isStepDone() bool {
	o := p.host.obs
	if p.maintenance.Step == topology.StepUpgrade {
		return o.Maintenance != nil && o.Maintenance.Version == p.maintenance.Version
	}
	return p.maintenance.Boot != "" && p.bootID() != "" && p.bootID() != p.maintenance.Boot
}

// bootID returns the id of the host's present boot, or "".
func (p *maintenancePlanner) bootID() string {
	if r := p.host.obs.Maintenance; r != nil && r.Boot != "" && len(r.Boot) <= state.MaxID {
		return r.Boot
	}
	return p.host.obs.Kernel
}

func (p *maintenancePlanner) stepPendingReason() string {
	switch {
	case !p.host.reporting:
		return "it has not returned"
	case p.maintenance.Step == topology.StepReboot:
		return "it has not gone down"
	}
	return "it does not run version " + p.maintenance.Version
}

func (p *maintenancePlanner) begin() MaintenanceDecision {
	if why := cmp.Or(p.unsafeReason(), p.conflictingChange()); why != "" {
		return p.decideToWait(why)
	}
	if why := p.host.obs.Maintenance.Refusal(p.maintenance.Step); why != "" {
		return p.decideToFail(why)
	}

	// Count the host's ready copies now, so that awaitHealthy can wait for the same number after the reboot or upgrade.
	p.maintenance.Ready = map[string]int{}
	for _, c := range p.view.copiesOn(p.host) {
		if c.ready && !c.Surge && !c.app.IsJob() {
			p.maintenance.Ready[c.App]++
		}
	}

	if p.maintenance.Step == topology.StepUpgrade {
		return p.decideToAdvance(topology.HostOrdered)
	}
	if p.maintenance.Boot = p.bootID(); p.maintenance.Boot == "" {
		return p.decideToFail("it reports no boot id, so its reboot could not be verified")
	}
	if why := p.minReadyRefusal(); why != "" {
		return p.decideToWait(why)
	}
	p.maintenance.Selected = p.view.portsRoutedByRole(p.maintenance.Ready, true)
	return p.decideToAdvance(topology.HostMoving)
}

// unsafeReason returns why the host must not go down now, or "".
func (p *maintenancePlanner) unsafeReason() string {
	switch {
	case !p.host.reporting:
		return "it does not report to the leader"
	case p.scheduler.gate.blocksMoves():
		return "too many hosts look unhealthy, or did a moment ago"
	}
	return p.view.quorumRisk(p.maintenance.Host)
}

// quorumRisk returns a message if taking the host down would break the Raft quorum, and "" otherwise. A mesh with a single
// voter is exempt, because that host could otherwise never be rebooted.
func (v *meshView) quorumRisk(host string) string {
	voters, others := v.obs.Voters, 0
	// Count a voter as available only if its host also reports to the leader. Raft's status is not enough, because a new
	// leader starts by assuming that every voter is up.
	for _, h := range v.hosts {
		others += countIf(voters[h.Name] && h.reporting && h.Name != host)
	}
	if _, votes := voters[host]; !votes || len(voters) == 1 || others > len(voters)/2 {
		return ""
	}
	return fmt.Sprintf("without it only %d of %d voters would answer, which is no quorum (ganglion peers)", others, len(voters))
}

// activeTransferWaitReason names a transfer that a host takes part in, or returns "".
func (v *meshView) activeTransferWaitReason(host string) string {
	for _, x := range v.state.Transfers() {
		if x.From == host || x.To == host || x.Source.Holder.Host == host {
			return "the data of " + x.Key().String() + " is being moved"
		}
	}
	return ""
}

// conflictingChange names an ongoing change that the reboot or upgrade would disturb, or returns "".
func (p *maintenancePlanner) conflictingChange() string {
	if why := p.view.activeTransferWaitReason(p.maintenance.Host); why != "" {
		return why
	}
	if h := p.view.byName[state.HostBeingConfigured(p.view.state)]; h != nil && h.reporting && !h.Worker {
		return "the agent of " + h.Name + " restarts for its host blocks"
	}
	for _, c := range p.view.copiesOn(p.host) {
		if a := c.app; a.isChanging() && !a.IsJob() && !a.Stopped {
			return "app " + c.App + " is being changed"
		}
	}
	return ""
}

// minReadyRefusal returns why update.min_ready forbids stopping the copies on the host, or "". It assumes that an app's
// unmovable copies all stop at once, and that its movable copies leave one by one.
func (p *maintenancePlanner) minReadyRefusal() string {
	for _, a := range p.view.apps {
		if a.minReady == 0 {
			continue
		}
		var stay []*copyPlan
		why := ""
		for _, c := range a.copies {
			switch {
			case c.host != p.host:
			case p.host.stoppingForReboot || a.group != nil || p.scheduler.noOtherHostReason(a, c) != "":
				stay = append(stay, c)
			case !a.usesStartFirstMoves():
				why = cmp.Or(why, p.view.minReadyRefusal(c))
			}
		}
		if why = cmp.Or(why, p.view.minReadyRefusal(stay...)); why != "" {
			return why
		}
	}
	return ""
}

// drainPendingReason returns why the drain before a reboot is not finished, or "". It is finished when all movable copies have
// left, and the remaining ones can safely be stopped.
func (p *maintenancePlanner) drainPendingReason() string {
	if !p.host.upToDate {
		return "it has yet to report on its assignments"
	}
	for _, c := range p.view.copiesOn(p.host) {
		switch a := c.app; {
		case c.isStoppedByUser():
		case a.IsJob() && c.isJobExecuting():
			return c.Key().String() + " has not finished its run"
		case a.frozen:
			return "app " + c.App + " is frozen (ganglion thaw)"
		case c.Surge || c.Leaving != "" || p.scheduler.noOtherHostReason(a, c) == "":
			return c.Key().String() + " has not moved yet"
		case c.ready && c.mustKeepRunning():
			return "too few other copies of " + c.App + " are well for " + c.Key().String() + " to stop"
		}
	}

	for _, hosts := range p.view.orphans { // order does not matter
		if slices.Contains(hosts, p.host) {
			return "copies that have moved are still stopping"
		}
	}
	for _, a := range p.view.state.HeldAddresses() {
		if a.Host == p.maintenance.Host {
			return "it has not released the address " + a.Address
		}
	}
	return p.conflictingChange()
}

// mustKeepRunning reports whether it is unsafe to stop a copy for its host's reboot. Stopping requires a healthy copy on
// another host, and must stay within the disruption budget. An app that runs only on this host may always stop.
func (c *copyPlan) mustKeepRunning() bool {
	others, healthy := 0, 0
	for _, x := range c.app.copies {
		if x.host != c.host && !x.isStoppedByUser() {
			others, healthy = others+1, healthy+countIf(x.healthy)
		}
	}
	t := c.app.countDisruptions()
	return others > 0 && (healthy == 0 || !c.app.mayStopReadyCopy(&t))
}

// leadershipWaitReason returns a reason while the host is the leader and another voter could take over, and "" otherwise.
func (p *maintenancePlanner) leadershipWaitReason() string {
	if p.view.obs.Leader == p.maintenance.Host && slices.ContainsFunc(p.view.hosts, func(h *hostPlan) bool {
		return p.view.obs.Voters[h.Name] && h.Drain == topology.DrainNone
	}) {
		return "it has not handed over leadership"
	}
	return ""
}

// stopApps stops the apps on the host, dependents before their dependencies. When all have stopped, it requests the reboot.
func (p *maintenancePlanner) stopApps() MaintenanceDecision {
	if !p.host.upToDate {
		return p.decideToWait("it has yet to report on its assignments")
	}

	var running []*appPlan
	for _, c := range p.view.copiesOn(p.host) {
		switch ordered := slices.Contains(p.maintenance.Stop, c.App); {
		case ordered && !c.isConfirmedStopped():
			return p.decideToWait(c.Key().String() + " has not stopped yet")
		case !ordered && !slices.Contains(running, c.app):
			running = append(running, c.app)
		}
	}

	if why := cmp.Or(p.unsafeReason(), p.minReadyRefusal(), p.leadershipWaitReason()); why != "" {
		p.maintenance.Timeout = min(p.maintenance.Timeout, unsafeRebootTimeout)
		return p.decideToWait(why)
	}

	if len(running) == 0 {
		if why := p.view.finalMirrorSyncWaitReason(p.host); why != "" {
			return p.decideToWait(why)
		}
		return p.decideToAdvance(topology.HostOrdered)
	}
	p.maintenance.Stop = slices.Concat(p.maintenance.Stop, p.view.nextAppsToStop(running))
	return p.decideToAdvance(topology.HostStopping)
}

// awaitHealthy ends a host's maintenance once everything has recovered: the host is healthy, its copies are ready, and the
// copies that left are back. Each port that had a selected copy, such as a database primary, must have one again.
func (p *maintenancePlanner) awaitHealthy() MaintenanceDecision {
	h := p.host
	answers, votes := p.view.obs.Voters[h.Name]
	switch {
	case !h.reporting || !h.upToDate || h.obs.WellFor < requiredHealthyTime:
		return p.decideToWait("it has not been well for " + requiredHealthyTime.String())
	case !p.isStepDone():
		return p.decideToWait(p.stepPendingReason())
	case votes && (!answers || h.obs.Maintenance != nil && h.obs.Maintenance.Behind):
		return p.decideToWait("its Raft server has not caught up")
	}

	healthy, here := map[string]int{}, p.view.copiesOn(h)
	for _, c := range here {
		healthy[c.App] += countIf(c.healthy)
	}
	for _, c := range here {
		if !c.Surge && !c.healthy && !c.isStoppedByUser() && healthy[c.App] < p.maintenance.Ready[c.App] {
			return p.decideToWait(c.Key().String() + " is not well yet")
		}
	}

	for _, port := range p.view.portsRoutedByRole(p.maintenance.Ready, false) {
		if slices.Contains(p.maintenance.Selected, port) {
			return p.decideToWait("port " + port + " has no selected copy yet")
		}
	}

	for _, a := range p.view.apps {
		// Wait for evacuated copies to return, but only until the timeout. The host itself is healthy, so the maintenance
		// succeeds either way.
		if i := slices.IndexFunc(a.copies, func(c *copyPlan) bool { return c.returnsAfterReboot }); i >= 0 && !p.isOverdue() {
			return p.decideToWait(a.copies[i].Key().String() + " has not moved back yet")
		}
	}
	return p.decideToAdvance(topology.HostFinished)
}

func (p *maintenancePlanner) isOverdue() bool {
	return p.view.obs.Maintained >= p.maintenance.Timeout.Std()
}

// decideToWait returns a decision to do nothing yet, with an explanation. If the timeout has passed, it fails the maintenance
// instead.
func (p *maintenancePlanner) decideToWait(why string) MaintenanceDecision {
	if p.isOverdue() {
		return p.decideToFail(fmt.Sprintf("after %s, %s", p.maintenance.Timeout, why))
	}
	return MaintenanceDecision{Host: p.maintenance.Host, Waits: why}
}

func (p *maintenancePlanner) decideToAdvance(nextPhase topology.HostPhase) MaintenanceDecision {
	p.maintenance.Phase = nextPhase
	return MaintenanceDecision{
		Host: p.maintenance.Host,
		Set:  &state.SetMaintenance{ID: p.maintenance.ID, Expect: p.view.state.Revision(), Progress: p.maintenance.HostProgress},
	}
}

func (p *maintenancePlanner) decideToFail(why string) MaintenanceDecision {
	d := p.decideToAdvance(p.maintenance.Phase)
	d.Set.Outcome, d.Set.Why = topology.MaintenanceFailed, state.Clip(why)
	return d
}
