package planner

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// stoppedPatience is how long copies stay stopped for a reboot that has become unsafe.
const stoppedPatience = 30 * intent.Second

// MaintenanceDecision is the result of Maintain.
type MaintenanceDecision struct {
	Set   *topology.SetMaintenance // nil: nothing is to be committed now
	Host  string                   // the current or next host
	Waits string                   // what the maintenance waits for, as in "web/2 has not moved yet"
}

// Maintain decides the next step of a reboot or an upgrade of hosts. It only changes phases: Decide
// moves the copies that the phase calls for.
func Maintain(s *topology.State, obs topology.Observations) MaintenanceDecision {
	m := s.Maintenance()
	if !m.Active() {
		return MaintenanceDecision{}
	}
	view := newMeshView(s, obs)
	name := cmp.Or(m.Host, view.sequence(m.Step, m.Pending())[0])
	if !obs.Settled {
		return MaintenanceDecision{Host: name, Waits: "the hosts have yet to report to the new leader"}
	}
	p := &maintenancePlanner{view: view, scheduler: &scheduler{view, newFailureGate(view)}, m: m, host: view.byName[name]}
	p.scheduler.findPlaceless()
	p.m.Host = name
	return p.plan()
}

// MaintenanceSequence returns hosts with the leader last.
func MaintenanceSequence(hosts []string, leader string) []string {
	return slices.SortedStableFunc(slices.Values(hosts), func(a, b string) int { return one(a == leader) - one(b == leader) })
}

// maintenancePlanner is one run of Maintain.
type maintenancePlanner struct {
	view      *meshView
	scheduler *scheduler
	m         topology.Maintenance
	host      *hostPlan // nil: it was removed
}

func (p *maintenancePlanner) plan() MaintenanceDecision {
	if p.host == nil {
		return p.fail("it was removed from the mesh")
	}
	report := p.host.obs.Maintenance
	switch phase := p.m.Phase; {
	case report != nil && report.Failed == p.m.ID:
		return p.fail(report.Why)
	case phase == topology.HostReturning:
		return p.awaitWell()
	case p.stepDone() && phase == "":
		return p.advance(topology.HostFinished)
	case p.stepDone() && p.host.fresh:
		return p.advance(topology.HostReturning)
	case phase == topology.HostOrdered:
		return p.wait(p.awayWhy())
	case phase == topology.HostStopping:
		return p.stop()
	case p.view.obs.Freeze.All:
		return MaintenanceDecision{Host: p.m.Host, Waits: "the mesh is frozen (ganglion thaw)"}
	case phase == topology.HostMoving:
		if why := cmp.Or(p.unsafe(), p.tooFew(), p.notVacated(), p.stillLeads()); why != "" {
			return p.wait(why)
		}
		return p.advance(topology.HostStopping)
	}
	return p.begin()
}

// stepDone reports whether the host has rebooted, by whatever cause, or runs the new version.
func (p *maintenancePlanner) stepDone() bool {
	o := p.host.obs
	if p.m.Step == topology.StepUpgrade {
		return o.Maintenance != nil && o.Maintenance.Version == p.m.Version
	}
	return p.m.Boot != "" && p.boot() != "" && p.boot() != p.m.Boot
}

// boot returns the id of the host's present boot, or "".
func (p *maintenancePlanner) boot() string {
	if r := p.host.obs.Maintenance; r != nil && r.Boot != "" && len(r.Boot) <= topology.MaxID {
		return r.Boot
	}
	return p.host.obs.Boot
}

func (p *maintenancePlanner) awayWhy() string {
	switch {
	case !p.host.fresh:
		return "it has not returned"
	case p.m.Step == topology.StepReboot:
		return "it has not gone down"
	}
	return "it does not run version " + p.m.Version
}

func (p *maintenancePlanner) begin() MaintenanceDecision {
	if why := cmp.Or(p.unsafe(), p.busy()); why != "" {
		return p.wait(why)
	}
	if why := p.host.obs.Maintenance.Refusal(p.m.Step); why != "" {
		return p.fail(why)
	}
	p.m.Ready = map[string]int{}
	for _, c := range p.view.copiesOn(p.host) {
		if c.ready && !c.Surge && !c.app.IsJob() {
			p.m.Ready[c.App]++
		}
	}
	if p.m.Step == topology.StepUpgrade {
		return p.advance(topology.HostOrdered)
	}
	if p.m.Boot = p.boot(); p.m.Boot == "" {
		return p.fail("it reports no boot id, so its reboot could not be verified")
	}
	if why := p.tooFew(); why != "" {
		return p.wait(why)
	}
	p.m.Selected = p.view.selectedPorts(p.m.Ready, true)
	return p.advance(topology.HostMoving)
}

// unsafe returns why the host must not go down now, or "".
func (p *maintenancePlanner) unsafe() string {
	switch {
	case !p.host.fresh:
		return "it does not report to the leader"
	case p.scheduler.gate.blocks():
		return "too many hosts look unhealthy, or did a moment ago"
	}
	return p.view.quorumRisk(p.m.Host)
}

// quorumRisk returns why the quorum needs a host, or "". The only voter of a mesh may go down,
// because it could never do so otherwise.
func (v *meshView) quorumRisk(host string) string {
	voters, others := v.obs.Voters, 0
	for _, h := range v.hosts { // a new leader takes each voter to answer at first, so it has to report too
		others += one(voters[h.Name] && h.fresh && h.Name != host)
	}
	if _, votes := voters[host]; !votes || len(voters) == 1 || others > len(voters)/2 {
		return ""
	}
	return fmt.Sprintf("without it only %d of %d voters would answer, which is no quorum (ganglion peers)", others, len(voters))
}

// movesData names a transfer that a host takes part in, or returns "".
func (v *meshView) movesData(host string) string {
	for _, x := range v.state.Transfers() {
		if x.From == host || x.To == host || x.Source.Holder.Host == host {
			return "the data of " + x.Key().String() + " is being moved"
		}
	}
	return ""
}

// busy names a change that the step would disturb, or returns "".
func (p *maintenancePlanner) busy() string {
	if why := p.view.movesData(p.m.Host); why != "" {
		return why
	}
	if h := p.view.byName[topology.SettingsTurn(p.view.state)]; h != nil && h.fresh && !h.Worker {
		return "the agent of " + h.Name + " restarts for its host blocks"
	}
	for _, c := range p.view.copiesOn(p.host) {
		if a := c.app; a.changing() && !a.IsJob() && !a.Stopped {
			return "app " + c.App + " is being changed"
		}
	}
	return ""
}

// tooFew returns why update.min_ready keeps copies on the host running, or "". The copies of an app
// that stay stop together; the others leave one by one.
func (p *maintenancePlanner) tooFew() string {
	for _, a := range p.view.apps {
		if a.minReady == 0 {
			continue
		}
		var stay []*copyPlan
		why := ""
		for _, c := range a.copies {
			switch {
			case c.host != p.host:
			case p.host.goesDown || a.group != nil || p.scheduler.noOtherHostReason(a, c) != "":
				stay = append(stay, c)
			case !a.startsFirst():
				why = cmp.Or(why, p.view.tooFewWithout(c))
			}
		}
		if why = cmp.Or(why, p.view.tooFewWithout(stay...)); why != "" {
			return why
		}
	}
	return ""
}

// notVacated returns why the copies on the host cannot be stopped yet, or "".
func (p *maintenancePlanner) notVacated() string {
	if !p.host.current {
		return "it has yet to report on its assignments"
	}
	for _, c := range p.view.copiesOn(p.host) {
		switch a := c.app; {
		case c.idle():
		case a.IsJob() && c.working():
			return c.Key().String() + " has not finished its run"
		case a.frozen:
			return "app " + c.App + " is frozen (ganglion thaw)"
		case c.Surge || c.Leaving != "" || p.scheduler.noOtherHostReason(a, c) == "":
			return c.Key().String() + " has not moved yet"
		case c.ready && c.needed():
			return "too few other copies of " + c.App + " are well for " + c.Key().String() + " to stop"
		}
	}
	for _, hosts := range p.view.orphans { // order does not matter
		if slices.Contains(hosts, p.host) {
			return "copies that have moved are still stopping"
		}
	}
	for _, a := range p.view.state.HeldAddresses() {
		if a.Host == p.m.Host {
			return "it has not released the address " + a.Address
		}
	}
	return p.busy()
}

// needed reports whether a copy that stays on its host has to run on: the disruption budget (S5) is
// spent, or its app has copies on other hosts and none of them is healthy.
func (c *copyPlan) needed() bool {
	others, healthy := 0, 0
	for _, x := range c.app.copies {
		if x.host != c.host && !x.idle() {
			others, healthy = others+1, healthy+one(x.settled)
		}
	}
	t := c.app.tally()
	return others > 0 && (healthy == 0 || !c.app.mayTake(&t))
}

// stillLeads returns a reason while the host leads and another voter could.
func (p *maintenancePlanner) stillLeads() string {
	if p.view.obs.Leader == p.m.Host && slices.ContainsFunc(p.view.hosts, func(h *hostPlan) bool {
		return p.view.obs.Voters[h.Name] && h.Drain == topology.DrainNone
	}) {
		return "it has not handed over leadership"
	}
	return ""
}

// stop has the host stop its apps, each after those that need it, and then orders the reboot.
func (p *maintenancePlanner) stop() MaintenanceDecision {
	if !p.host.current {
		return p.wait("it has yet to report on its assignments")
	}
	var running []*appPlan
	for _, c := range p.view.copiesOn(p.host) {
		switch told := slices.Contains(p.m.Stop, c.App); {
		case told && !c.gone():
			return p.wait(c.Key().String() + " has not stopped yet")
		case !told && !slices.Contains(running, c.app):
			running = append(running, c.app)
		}
	}
	if why := cmp.Or(p.unsafe(), p.tooFew(), p.stillLeads()); why != "" {
		p.m.Timeout = min(p.m.Timeout, stoppedPatience)
		return p.wait(why)
	}
	if len(running) == 0 {
		if why := p.view.awaitsLastRound(p.host); why != "" {
			return p.wait(why)
		}
		return p.advance(topology.HostOrdered)
	}
	p.m.Stop = slices.Concat(p.m.Stop, p.view.stopFirst(running))
	return p.advance(topology.HostStopping)
}

// awaitWell finishes a host once it is well, its copies are ready, their roles are filled, and the
// copies that left are back.
func (p *maintenancePlanner) awaitWell() MaintenanceDecision {
	h := p.host
	answers, votes := p.view.obs.Voters[h.Name]
	switch {
	case !h.fresh || !h.current || h.obs.WellFor < steadyFor:
		return p.wait("it has not been well for " + steadyFor.String())
	case !p.stepDone():
		return p.wait(p.awayWhy())
	case votes && (!answers || h.obs.Maintenance != nil && h.obs.Maintenance.Behind):
		return p.wait("its Raft server has not caught up")
	}
	healthy, here := map[string]int{}, p.view.copiesOn(h)
	for _, c := range here {
		healthy[c.App] += one(c.settled)
	}
	for _, c := range here {
		if !c.Surge && !c.settled && !c.idle() && healthy[c.App] < p.m.Ready[c.App] {
			return p.wait(c.Key().String() + " is not well yet")
		}
	}
	for _, port := range p.view.selectedPorts(p.m.Ready, false) {
		if slices.Contains(p.m.Selected, port) {
			return p.wait("port " + port + " has no selected copy yet")
		}
	}
	for _, a := range p.view.apps {
		// The host is well, so a copy that cannot move back in time is no failure.
		if i := slices.IndexFunc(a.copies, func(c *copyPlan) bool { return c.returns }); i >= 0 && !p.overdue() {
			return p.wait(a.copies[i].Key().String() + " has not moved back yet")
		}
	}
	return p.advance(topology.HostFinished)
}

func (p *maintenancePlanner) overdue() bool { return p.view.obs.Maintained >= p.m.Timeout.Std() }

// wait waits for a reason to end, and fails the maintenance at its timeout.
func (p *maintenancePlanner) wait(why string) MaintenanceDecision {
	if p.overdue() {
		return p.fail(fmt.Sprintf("after %s, %s", p.m.Timeout, why))
	}
	return MaintenanceDecision{Host: p.m.Host, Waits: why}
}

func (p *maintenancePlanner) advance(to topology.HostPhase) MaintenanceDecision {
	p.m.Phase = to
	return MaintenanceDecision{Host: p.m.Host, Set: &topology.SetMaintenance{ID: p.m.ID, Expect: p.view.state.Revision(), Progress: p.m.HostProgress}}
}

func (p *maintenancePlanner) fail(why string) MaintenanceDecision {
	d := p.advance(p.m.Phase)
	d.Set.Outcome, d.Set.Why = topology.MaintenanceFailed, topology.Clip(why)
	return d
}
