package topology

import (
	"maps"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
)

// longAgo is an age beyond every timeout.
const longAgo = 24 * time.Hour

// simulation is a model of the mesh in which every step succeeds at once. It treats Decide as
// a black box.
type simulation struct {
	decide  func(*State, Observations) Decision // Decide
	state   *State
	obs     Observations
	index   uint64
	applied map[string]uint64 // by host: index of the assignments that it has applied

	removed   map[string]bool     // hosts that a human took off the roster
	reasons   map[CopyKey]string  // why copies moved
	origin    map[CopyKey]CopyKey // original names of replaced copies, by new name
	last      Decision
	steps     int
	paced     bool // updates keep their pace
	converged bool
}

func newSimulation(s *State, obs Observations) *simulation {
	sim := &simulation{
		decide: Decide, state: s, obs: obs, index: s.revision,
		applied: map[string]uint64{}, removed: map[string]bool{}, reasons: map[CopyKey]string{}, origin: map[CopyKey]CopyKey{},
	}
	sim.state = withoutPolicies(s)                   // the packages may not be pushed or signed yet
	sim.obs.Settled, sim.obs.Now = true, time.Time{} // no time passes, so no run is due
	sim.obs.CalmFor = longAgo                        // a gate that only waits for its time opens
	sim.obs.Hosts = maps.Clone(obs.Hosts)
	if sim.obs.Hosts == nil {
		sim.obs.Hosts = map[string]HostObs{}
	}
	for name, o := range sim.obs.Hosts {
		if responsive(o) { // ignore a slightly late report
			o.ReportAge, o.Suspect, o.WellFor = 0, false, longAgo
			sim.obs.Hosts[name] = o
		}
	}
	return sim
}

// responsive reports whether a host is alive and reports in time.
func responsive(o HostObs) bool { return o.Alive && o.Reported && o.ReportAge < reportMissed }

// suppose applies w to the simulation.
func (sim *simulation) suppose(w WhatIf) *Rejected {
	if w.Put != nil {
		if err := sim.apply(Command{PutIntents: w.Put}); err != nil {
			return err
		}
	}
	for _, host := range w.Drain {
		if err := sim.apply(Command{SetDrain: &SetDrain{Host: host, Drain: DrainDraining}}); err != nil {
			return err
		}
	}
	for _, host := range w.Lose {
		if _, ok := sim.state.Host(host); !ok {
			return reject(RejectUnknown, "lose host %s: there is no such host", host)
		}
		o := sim.obs.Hosts[host]
		o.Alive, o.Suspect, o.DownFor, o.ReportAge = false, false, longAgo, longAgo
		sim.obs.Hosts[host] = o
	}
	return nil
}

// remove takes hosts off the roster, as a human would.
func (sim *simulation) remove(hosts []string) *Rejected {
	for _, name := range hosts {
		h, ok := sim.state.Host(name)
		if !ok {
			continue // named twice
		}
		if err := sim.apply(Command{RemoveHost: &RemoveHost{Name: name, ID: h.ID}}); err != nil {
			return err
		}
		sim.removed[name] = true
	}
	return nil
}

func (sim *simulation) apply(c Command) *Rejected {
	sim.index++
	next, result := sim.state.Apply(sim.index, c)
	sim.state = next
	return result.Err
}

// simulate applies w and runs the simulation to its end. It keeps the declared pace of
// updates, which affects placement: a copy that has not left yet occupies room. If that takes
// too many decisions, it repeats the simulation without the pace.
func simulate(s *State, obs Observations, w WhatIf, removed []string) (*simulation, *Rejected) {
	var sim *simulation
	for _, paced := range []bool{true, false} {
		sim = newSimulation(s, obs)
		if err := sim.suppose(w); err != nil {
			return sim, err
		}
		if err := sim.remove(removed); err != nil {
			return sim, err
		}
		if sim.paced = paced; !paced {
			sim.allAtOnce()
		}
		if sim.run(); sim.converged {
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
		sim.work()
		sim.obs.Leases = simulatedLeases(sim.state, sim.obs)
		d := sim.decide(sim.state, sim.obs)
		before := sim.state
		for _, c := range d.Commands {
			if sim.apply(c) == nil && c.Place != nil {
				sim.moved(d.Moves)
			}
		}
		sim.last, sim.obs.GateShut = d, d.GateShut
		if sim.state == before {
			sim.converged = true
			return
		}
	}
}

func (sim *simulation) moved(moves []Move) {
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

// renamed returns the placements of replaced copies, by original name.
func (sim *simulation) renamed() map[CopyKey]Placement {
	out := map[CopyKey]Placement{}
	for now, first := range sim.origin { // order does not matter
		if p, ok := sim.state.Placement(now); ok {
			out[first] = p
		}
	}
	return out
}

// maxSteps returns the limit of decisions. Without pacing, a copy needs a few steps and large
// changes come in batches. With pacing, the limit is about one second of work.
func (sim *simulation) maxSteps() int {
	copies := sim.state.copies.Len()
	for e := range values(sim.state.apps) {
		copies += max(e.Spec.Copies(), 1)
		if e.Spec.PerHost {
			copies += sim.state.hosts.Len()
		}
	}
	atOnce := 100 + 8*copies/maxOps
	if sim.paced {
		return min(5000, max(60, 1_000_000/(copies+sim.state.hosts.Len()+1)))
	}
	return atOnce
}

// allAtOnce lifts the pace of updates.
func (sim *simulation) allAtOnce() {
	state := *sim.state
	for e := range values(sim.state.apps) {
		next := *e
		next.Spec.Update.Parallel = max(e.Spec.Copies(), sim.state.hosts.Len(), 1)
		state.apps = insert(state.apps, e.Spec.Name, &next)
	}
	sim.state = &state
}

// work lets every responsive host apply its assignments at once.
func (sim *simulation) work() {
	for e := range values(sim.state.hosts) {
		o := sim.obs.Hosts[e.Name]
		if sim.state.transfers.Len() > 0 && responsive(o) {
			o.Transfers = sim.transfersTo(e.Name)
			sim.obs.Hosts[e.Name] = o
		}
		if taken, ok := sim.applied[e.Name]; !responsive(o) || ok && taken == e.assignmentsIndex {
			continue
		}
		sim.applied[e.Name] = e.assignmentsIndex
		o.Slice = e.assignmentsIndex
		old := o.Copies
		o.Copies = map[CopyKey]CopyObs{}
		for p := range prefixed(sim.state.onHost, e.Name) {
			told := idealReport(p, old[p.Key()])
			if app, ok := sim.state.App(p.App); ok && app.Rollout.runsSmoke(p.N) {
				told.Smoke, told.SmokeEnd = app.Rollout.SmokeID, SmokePassed
			}
			o.Copies[p.Key()] = told
		}
		sim.obs.Hosts[e.Name] = o
	}
}

// transfersTo returns the transfers to a host with all their data copied.
func (sim *simulation) transfersTo(host string) map[uint64]TransferObs {
	out := map[uint64]TransferObs{}
	for x := range values(sim.state.transfers) {
		if x.To == host {
			out[x.ID] = TransferObs{Synced: true, Done: x.Final}
		}
	}
	return out
}

// idealReport returns the report of a copy that follows its placement at once.
func idealReport(p *Placement, before CopyObs) CopyObs {
	if p.Stopped {
		return CopyObs{Version: p.Version, Generation: p.Generation, State: CopyStopped}
	}
	if before.Generation == p.Generation && before.Failed {
		return before // a copy that is known to fail keeps failing
	}
	return CopyObs{Version: p.Version, Generation: p.Generation, State: CopyRunning, Ready: true, ReadyFor: intent.MaxSpan.Std()}
}

// withoutPolicies returns the state without required signatures, image_root=off and reflex stages.
// None of them moves a copy.
func withoutPolicies(s *State) *State {
	open := *s
	open.keyring.policy.Required, open.images.RootOff = false, false
	open.stages, open.reflexStage = New().stages, ReflexStage{Off: true}
	return &open
}
