package planner

import (
	"maps"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// longAgo is an age beyond every timeout.
const longAgo = 24 * time.Hour

// simulation is a model of the mesh in which every step succeeds at once. It treats Decide as
// a black box.
type simulation struct {
	decide  func(*state.State, state.Observations) Decision
	state   *state.State
	obs     state.Observations
	index   uint64
	applied map[string]uint64 // by host: index of the assignments that it has applied

	removed   map[string]bool                       // hosts that the simulation has removed from the mesh
	reasons   map[topology.CopyKey]string           // why copies moved
	origin    map[topology.CopyKey]topology.CopyKey // original names of replaced copies, by new name
	last      Decision
	steps     int
	paced     bool // rollouts keep the pace that their update settings declare
	converged bool
}

func newSimulation(s *state.State, obs state.Observations) *simulation {
	sim := &simulation{
		decide: decideAssumingJobsSucceed, state: s, obs: obs, index: s.Revision(),
		applied: map[string]uint64{}, removed: map[string]bool{}, reasons: map[topology.CopyKey]string{}, origin: map[topology.CopyKey]topology.CopyKey{},
	}

	sim.state = s.WithoutAdmissionPolicies()         // skip the policies, because the packages may not be pushed or signed yet
	sim.obs.Settled, sim.obs.Now = true, time.Time{} // leave the clock unset, so that no cron job becomes due
	sim.obs.CalmFor = longAgo                        // skip the delay before automatic moves resume after a mass failure
	sim.obs.Taken, sim.obs.TakenUnknown = nil, false

	sim.obs.Hosts = maps.Clone(obs.Hosts)
	if sim.obs.Hosts == nil {
		sim.obs.Hosts = map[string]state.HostObs{}
	}
	for name, o := range sim.obs.Hosts {
		if isResponsive(o) { // ignore a slightly late report
			o.ReportAge, o.Suspect, o.WellFor = 0, false, longAgo
		}
		o.Ingress = false // simulated rollouts must not wait for this host's request counts
		sim.obs.Hosts[name] = o
	}
	return sim
}

// isResponsive reports whether a host is alive and reports in time.
func isResponsive(o state.HostObs) bool {
	return o.Alive && o.Reported && o.ReportAge < state.MissedReport
}

// applyWhatIf applies the hypothetical changes to the simulation.
func (sim *simulation) applyWhatIf(w state.WhatIf) *topology.Rejected {
	if w.Put != nil && !w.PutLast {
		if err := sim.apply(state.Command{PutIntents: w.Put}); err != nil {
			return err
		}
	}
	for _, host := range w.Drain {
		if err := sim.apply(state.Command{SetDrain: &state.SetDrain{Host: host, Drain: topology.DrainDraining}}); err != nil {
			return err
		}
	}
	for _, host := range w.Lose {
		if _, ok := sim.state.Host(host); !ok {
			return state.UnknownHost("lose", host)
		}
		o := sim.obs.Hosts[host]
		o.Alive, o.Suspect, o.DownFor, o.ReportAge = false, false, longAgo, longAgo
		sim.obs.Hosts[host] = o
	}
	return nil
}

// remove removes hosts from the simulated mesh, as an operator would.
func (sim *simulation) remove(hosts []string) *topology.Rejected {
	for _, name := range hosts {
		h, ok := sim.state.Host(name)
		if !ok {
			continue // the host is listed twice, and was already removed
		}
		if err := sim.apply(state.Command{RemoveHost: &state.RemoveHost{Name: name, ID: h.ID}}); err != nil {
			return err
		}
		sim.removed[name] = true
	}
	return nil
}

func (sim *simulation) apply(c state.Command) *topology.Rejected {
	sim.index++
	next, result := sim.state.Apply(sim.index, c)
	if sim.state = next; c.PutIntents != nil {
		sim.obs = state.AssumeSettingsApplied(next, sim.obs)
	}
	return result.Err
}

// simulate applies the hypothetical changes, and runs the planner until nothing is left to do. The first attempt updates
// copies in batches, as a real rollout does. That gives accurate placements, because old copies hold their resources until
// they are replaced. If this attempt hits the step limit, a second one updates all copies at once.
func simulate(s *state.State, obs state.Observations, w state.WhatIf, removed []string) (*simulation, *topology.Rejected) {
	var sim *simulation
	for _, paced := range []bool{true, false} {
		sim = newSimulation(s, obs)
		if err := sim.applyWhatIf(w); err != nil {
			return sim, err
		}
		if err := sim.remove(removed); err != nil {
			return sim, err
		}

		if sim.paced = paced; !paced {
			sim.state = sim.state.WithFullyParallelUpdates()
		}
		if sim.run(); sim.converged && w.Put != nil && w.PutLast {
			if err := sim.apply(state.Command{PutIntents: w.Put}); err != nil {
				return sim, err
			}
			if sim.converged, sim.steps = false, 0; !paced {
				sim.state = sim.state.WithFullyParallelUpdates()
			}
			sim.run()
		}
		if sim.converged {
			break
		}
	}
	return sim, nil
}

// run decides and applies until nothing is left to do. The number of steps is bounded, so that
// a preview reports oscillating decisions instead of hanging.
func (sim *simulation) run() {
	for most := sim.maxSteps(); sim.steps < most; {
		sim.steps++
		sim.applyAssignments()
		sim.obs.Leases = simulatedLeases(sim.state, sim.obs)
		d := sim.decide(sim.state, sim.obs)
		before := sim.state
		for _, c := range d.Commands {
			if sim.apply(c) == nil && c.Place != nil {
				sim.recordMoves(d.Moves)
			}
		}
		sim.last, sim.obs.GateShut = d, d.GateShut
		if sim.state == before {
			sim.converged = true
			return
		}
	}
}

func (sim *simulation) recordMoves(moves []topology.Move) {
	for _, m := range moves {
		first, ok := sim.origin[m.Copy]
		if !ok {
			first = m.Copy
		}
		sim.reasons[first] = m.Reason
		if m.As != nil {
			delete(sim.origin, m.Copy)
			sim.origin[*m.As] = first
		}
	}
}

// replacementsByOrigin maps the name of each replaced copy to the placement of the copy that replaced it.
func (sim *simulation) replacementsByOrigin() map[topology.CopyKey]state.Placement {
	out := map[topology.CopyKey]state.Placement{}
	for now, first := range sim.origin { // order does not matter
		if p, ok := sim.state.Placement(now); ok {
			out[first] = p
		}
	}
	return out
}

// maxSteps returns the maximum number of planning passes in a simulation. When rollouts are simulated batch by batch, the
// limit amounts to about one second of computation. When all copies are updated at once, it is a fixed base plus a few
// passes for every maxOps copies.
func (sim *simulation) maxSteps() int {
	copies := sim.state.NumPlacements()
	for e := range sim.state.AppEntries() {
		copies += max(e.Spec.Copies(), 1)
		if e.Spec.PerHost {
			copies += sim.state.NumHosts()
		}
	}
	atOnce := 100 + 8*copies/maxOps
	if sim.paced {
		return min(5000, max(60, 1_000_000/(copies+sim.state.NumHosts()+1)))
	}
	return atOnce
}

// applyAssignments lets every responsive host apply its assignments at once.
func (sim *simulation) applyAssignments() {
	transfers := sim.state.Transfers()
	for e, index := range sim.state.EachHost() {
		o := sim.obs.Hosts[e.Name]
		if len(transfers) > 0 && isResponsive(o) {
			o.Transfers = simulatedTransferReports(transfers, e.Name)
			sim.obs.Hosts[e.Name] = o
		}
		if taken, ok := sim.applied[e.Name]; !isResponsive(o) || ok && taken == index {
			continue
		}

		sim.applied[e.Name] = index
		o.SliceIndex = index
		old := o.Copies
		o.Copies = map[topology.CopyKey]state.CopyObs{}
		for p := range sim.state.EachPlacementOn(e.Name) {
			report := simulatedCopyReport(p, old[p.Key()])
			if app, ok := sim.state.App(p.App); ok && app.Rollout.RunsSmoke(p.N) {
				report.Smoke, report.SmokeEnd = app.Rollout.SmokeID, state.SmokePassed
			}
			o.Copies[p.Key()] = report
		}
		sim.obs.Hosts[e.Name] = o
	}
}

// simulatedTransferReports returns simulated reports for the transfers to a host, as if all their data had been copied.
func simulatedTransferReports(transfers []state.AppTransfer, host string) map[uint64]state.TransferObs {
	out := map[uint64]state.TransferObs{}
	for _, x := range transfers {
		if x.To == host {
			out[x.ID] = state.TransferObs{Synced: true, Done: x.Final || x.RestoresSavedData()}
		}
	}
	return out
}

// simulatedCopyReport returns the simulated status of a copy, assuming that it starts or stops instantly when told to.
func simulatedCopyReport(p *state.Placement, before state.CopyObs) state.CopyObs {
	if p.Stopped {
		return state.CopyObs{CopyFacts: state.CopyFacts{Version: p.Version, Generation: p.Generation, State: topology.CopyStopped}}
	}
	if before.Generation == p.Generation && before.Failed {
		return before // a copy that is known to fail keeps failing
	}
	return state.CopyObs{
		CopyFacts: state.CopyFacts{Version: p.Version, Generation: p.Generation, State: topology.CopyRunning, Ready: true},
		ReadyFor:  intent.MaxSpan.Std(),
	}
}
