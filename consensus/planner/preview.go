package planner

import (
	"fmt"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// Plan previews the effect of hypothetical changes, without modifying the state or the observations. It runs Decide until
// nothing is left to do. It assumes that live hosts follow their assignments at once and that new copies are healthy.
func Plan(s *state.State, obs state.Observations, w state.WhatIf) topology.Preview {
	return SimulateChanges(s, obs, w).Preview
}

// SimulationResult is a preview together with the simulated state of the mesh at its end.
type SimulationResult struct {
	topology.Preview
	State    *state.State // the simulated final state; nil if Err or NoLeader is set
	Obs      state.Observations
	NoLeader bool // the simulated loss of hosts leaves no quorum
}

// SimulateChanges is like Plan, but also returns the resulting state and observations.
func SimulateChanges(s *state.State, obs state.Observations, w state.WhatIf) SimulationResult {
	preview := SimulationResult{Preview: topology.Preview{Changes: []intent.Change{}}}
	if w.Put != nil {
		w.Put = new(*w.Put)
		w.Put.Intents = w.Put.WithSecretVersionsPinned(s)
		if preview.Err = state.CheckDependencies(s, *w.Put); preview.Err != nil {
			return preview
		}
		preview.Changes = append(preview.Changes, state.Changes(s, *w.Put)...)
		preview.Refused = s.Refusals(*w.Put)
		preview.Parted, preview.Warnings = VolumesDetachedByApply(s, w.Put.Intents), fileWarnings(s, w.Put.Intents)
		preview.Warnings = append(preview.Warnings, updateDowntimeWarnings(s, w.Put.Intents)...)
		preview.Staged, preview.Ready = rulesNeedingStagedRollout(s, *w.Put), EstimateUpdateAvailability(s, obs, w)
	}

	if why := noQuorumReason(obs, w); why != "" {
		return SimulationResult{Preview: previewWithoutLeader(preview.Preview, s, obs, w, why), NoLeader: true}
	}
	if w.Blocked != "" {
		preview.Preview, preview.State, preview.Obs = previewWithoutDecisions(preview.Preview, s, obs, w, w.Blocked), s, obs
		return preview
	}

	sim, err := simulate(s, obs, w, nil)
	if err != nil {
		preview.Err = err
		return preview
	}

	preview.Rest, preview.Held = sim.summarizeFinalState(s), sim.last.Held
	preview.Singletons, preview.State, preview.Obs = failoverTimes(s, sim.state, obs), sim.state, sim.obs
	if w.Put != nil && len(preview.Changes) > 0 {
		preview.Groups = groupMemberNames(sim.state, w.Put.Intents.Apps)
	}
	if len(w.Lose) > 0 {
		preview.Recoveries, preview.RecoverOn = sim.recoveries(w.Lose)
		preview.Warnings = append(preview.Warnings, warnOfUnfitHolders(s, obs, w.Lose)...)
		if obs.GateShut && !sim.last.GateShut && len(preview.Moves) > 0 { // the simulation skips this wait
			preview.GateWaitMS = max(gateOpenDelay-obs.CalmFor, 0).Milliseconds()
		}
	}

	// A drain goes on after the thaw, so a user must still learn which copies it stops.
	if preview.Frozen = frozenPartOf(s, obs.Freeze, w); preview.Frozen != nil && len(w.Drain) > 0 {
		thawed := obs
		thawed.Freeze = state.Freeze{}
		if sim, err := simulate(s, thawed, w, nil); err == nil {
			preview.Stops = sim.copiesStoppedByDrain(s)
		}
	}

	// If copies stay on the lost hosts, the preview also shows the effect of removing those hosts.
	if preview.Held != "" && len(w.Lose) > 0 {
		if sim, err := simulate(s, obs, w, w.Lose); err == nil {
			removed := sim.summarizeFinalState(s)
			preview.IfRemoved = &removed
		}
	}
	return preview
}

// noQuorumReason returns a message if the simulated loss of hosts leaves no quorum, and "" otherwise. A voter that gossips
// counts as lost too if it does not answer the leader, or cannot write its log.
func noQuorumReason(obs state.Observations, w state.WhatIf) string {
	var lost []string
	for _, name := range w.Voters {
		answers, known := obs.Voters[name]
		unfit := len(w.Lose) > 0 && (known && !answers || obs.Hosts[name].Cordon == topology.CordonDisk)
		if slices.Contains(w.Lose, name) || !obs.Hosts[name].Alive || unfit {
			lost = append(lost, name)
		}
	}
	if len(lost)*2 < len(w.Voters) || len(lost) == 0 {
		return ""
	}
	slices.Sort(lost)
	return fmt.Sprintf("%d of %d voters are lost (%s): nobody leads, and nothing is decided, moved or changed until a majority is back",
		len(lost), len(w.Voters), strings.Join(lost, ", "))
}

// previewWithoutDecisions returns the preview for a mesh in which nothing is planned. Each copy stays on its host.
func previewWithoutDecisions(p topology.Preview, s *state.State, obs state.Observations, w state.WhatIf, why string) topology.Preview {
	sim := newSimulation(s, obs)
	if p.Err = sim.applyWhatIf(state.WhatIf{Lose: w.Lose}); p.Err != nil {
		return p
	}
	sim.converged, sim.paced, sim.last.Held = true, true, why
	p.Rest, p.Held, p.Singletons = sim.summarizeFinalState(s), why, failoverTimes(s, s, obs)
	return p
}

// previewWithoutLeader returns the preview for a mesh without a quorum. Nothing changes, except that
// singletons stop when their leases expire.
func previewWithoutLeader(p topology.Preview, s *state.State, obs state.Observations, w state.WhatIf, why string) topology.Preview {
	if p = previewWithoutDecisions(p, s, obs, w, why); p.Err != nil {
		return p
	}
	for _, l := range s.Leases() {
		c, ok := s.Placement(topology.CopyKey{App: l.App})
		if ok && !l.Over && !c.Stopped && c.Host == l.Host && obs.Hosts[l.Host].Alive && !slices.Contains(w.Lose, l.Host) {
			p.Down = append(p.Down, topology.Down{Copy: c.Key(), Host: c.Host, Reason: "its lease ends, because renewal needs a leader"})
		}
	}
	return p
}

// summarizeFinalState compares the final state of the simulation with the initial one.
func (sim *simulation) summarizeFinalState(initial *state.State) topology.Rest {
	out := topology.Rest{
		Moves: []topology.Move{}, Unplaced: append([]topology.Unplaced{}, sim.last.Unplaced...),
		Placed: []topology.Placed{}, Ended: []topology.Placed{}, Down: []topology.Down{},
		Converged: sim.converged, Steps: sim.steps, Paced: sim.paced,
	}

	missed := map[topology.CopyKey]bool{}
	for _, u := range sim.last.Unplaced {
		missed[u.Copy] = true
	}
	// Do not list copies as unplaced if they only wait for min_ready to allow their update. Preview.Ready describes those.
	out.Unplaced = slices.DeleteFunc(out.Unplaced, func(u topology.Unplaced) bool { return slices.Contains(sim.last.updateWaits, u.Copy) })
	out.Unplaced = append(out.Unplaced, sim.stuckOnDrainingHosts(missed)...)

	renamed := sim.replacementsByOrigin()
	for _, before := range initial.Placements() {
		key := before.Key()
		now, ok := sim.state.Placement(key)
		if app, _ := initial.AppEntry(before.App); app.IsFinishedJobRun(before) {
			continue // a finished run; the next run gets its own placement
		}
		replacement, replaced := renamed[key]
		switch {
		case replaced:
			name := replacement.Key()
			out.Moves = append(out.Moves, topology.Move{Copy: key, From: before.Host, To: replacement.Host, Reason: sim.moveReason(key, before.Host), As: &name})
		case ok && now.Host != before.Host:
			out.Moves = append(out.Moves, topology.Move{Copy: key, From: before.Host, To: now.Host, Reason: sim.moveReason(key, before.Host)})
		case !ok && !missed[key]:
			out.Ended = append(out.Ended, topology.Placed{Copy: key, Host: before.Host})
		}
	}

	for _, now := range sim.state.Placements() {
		_, replaced := sim.origin[now.Key()]
		if _, had := initial.Placement(now.Key()); !had && !replaced {
			out.Placed = append(out.Placed, topology.Placed{Copy: now.Key(), Host: now.Host})
		}
	}

	out.Down = append(out.Down, sim.copiesLeftOnDeadHosts(missed)...)
	out.Stops = sim.copiesStoppedByDrain(initial)
	out.Capacity = sim.capacity(initial)
	return out
}

// recoveries returns, by copy, the ways to start each copy whose data is on a lost host, and the host that they name.
func (sim *simulation) recoveries(lost []string) (all map[string]topology.Recovery, hosts map[string]string) {
	sc := newScheduler(newMeshView(sim.state, sim.obs))
	all, hosts = map[string]topology.Recovery{}, map[string]string{}
	for _, a := range sc.view.apps {
		for _, h := range a.Homes {
			if !slices.Contains(lost, h.Host) {
				continue
			}
			recovery := sc.recoveryOf(a, h, userRequest{})
			all[a.copyKey(h).String()] = recovery
			if i := slices.IndexFunc(recovery.Remedies, func(r topology.Remedy) bool { return r.Host != "" }); i >= 0 && recovery.NoHost == "" {
				hosts[recovery.Remedies[i].Copy.String()] = recovery.Remedies[i].Host
			}
		}
	}
	return all, hosts
}

// stuckOnDrainingHosts lists the copies that remain on a draining host because of a freeze, or because too few other copies
// are healthy, and not for lack of a host.
func (sim *simulation) stuckOnDrainingHosts(missed map[topology.CopyKey]bool) (list []topology.Unplaced) {
	for _, h := range sim.state.Hosts() {
		if h.Drain == topology.DrainNone || !sim.obs.Hosts[h.Name].Alive {
			continue
		}
		for p := range sim.state.EachPlacementOn(h.Name) {
			switch app, _ := sim.state.AppEntry(p.App); {
			case missed[p.Key()]:
			case sim.obs.Freeze.Covers(p.App) && !app.Spec.PerHost:
				list = append(list, topology.Unplaced{Copy: p.Key(), Reason: "stays on " + h.Name + " although host " + h.Name + " is being emptied; " + frozenWhy})
			case app.Spec.PerHost && (sim.obs.Freeze.All || len(sim.obs.Freeze.Apps) > 0): // it leaves last, and Rest.Stops has it
			default:
				list = append(list, topology.Unplaced{
					Copy: p.Key(), Reason: fmt.Sprintf("stays on %s although host %s is being emptied: too few other copies of %s would be well for it to stop",
						h.Name, h.Name, p.App),
				})
			}
		}
	}
	return list
}

// copiesStoppedByDrain lists the copies that a drain stops because no other host takes them.
func (sim *simulation) copiesStoppedByDrain(initial *state.State) (stoppedCopies []topology.Down) {
	for _, h := range sim.state.Hosts() {
		if before, ok := initial.Host(h.Name); h.Drain == topology.DrainNone || !ok || before.Drain == topology.DrainDrained {
			continue
		}
		for p := range initial.EachPlacementOn(h.Name) {
			if app, ok := sim.state.AppEntry(p.App); ok && app.Spec.PerHost && !p.Surge && !p.Stopped {
				stoppedCopies = append(stoppedCopies, topology.Down{Copy: p.Key(), Host: h.Name, Reason: "it is the copy of host " + h.Name + " (per_host)", PerHost: true})
			}
		}
		for _, u := range sim.last.Stays {
			if p, ok := sim.state.Placement(u.Copy); ok && p.Host == h.Name && !p.Stopped {
				stoppedCopies = append(stoppedCopies, topology.Down{Copy: u.Copy, Host: h.Name, Reason: u.Reason})
			}
		}
	}
	return stoppedCopies
}

func (sim *simulation) moveReason(key topology.CopyKey, from string) string {
	if sim.removed[from] {
		return "host " + from + " is removed"
	}
	return sim.reasons[key]
}

// copiesLeftOnDeadHosts lists the copies that remain on dead hosts, except those that a user stopped or that
// are listed as unplaced.
func (sim *simulation) copiesLeftOnDeadHosts(missed map[topology.CopyKey]bool) (list []topology.Down) {
	for _, h := range sim.state.Hosts() {
		if sim.obs.Hosts[h.Name].Alive {
			continue
		}
		for p := range sim.state.EachPlacementOn(h.Name) {
			app, _ := sim.state.AppEntry(p.App)
			if p.Stopped && p.Leaving == "" || missed[p.Key()] {
				continue
			}
			list = append(list, topology.Down{Copy: p.Key(), Host: h.Name, Reason: sim.downReason(app, h.Name)})
		}
	}
	return list
}

func (sim *simulation) downReason(app *state.AppEntry, host string) string {
	switch {
	case app.Spec.PerHost:
		return "it is the copy of host " + host
	case app.Spec.Disconnect.Policy == intent.DisconnectKeep:
		return fmt.Sprintf("%s says disconnect = keep: it waits for host %s", app.Spec.Name, host)
	case sim.obs.Freeze.Covers(app.Spec.Name):
		return frozenWhy
	case sim.last.Held != "":
		return "nothing moves by itself"
	default:
		return "it stays on host " + host
	}
}

// capacity returns the free resources of every host.
func (sim *simulation) capacity(initial *state.State) []topology.Capacity {
	view := newMeshView(sim.state, sim.obs)
	list := make([]topology.Capacity, 0, len(view.hosts))
	for _, host := range view.hosts {
		first, last := max(1, host.obs.PortMin), min(65535, host.obs.PortMax)
		c := topology.Capacity{
			Host: host.Name, State: host.capacityState(), Copies: host.copies,
			CPU: host.obs.CPU, Memory: host.obs.Memory, Ports: max(0, last-first+1),
		}
		for p := range initial.EachPlacementOn(host.Name) {
			if app, _ := initial.AppEntry(p.App); !app.IsFinishedJobRun(*p) {
				c.Before++
			}
		}

		if c.State == state.CapacityUp {
			c.CPUFree = max(0, host.obs.CPU-host.cpu)
			c.MemoryFree = host.freeMemory()
			c.PortsFree = c.Ports
			for port := range host.ports {
				if port >= first && port <= last {
					c.PortsFree--
				}
			}
			for _, port := range host.obs.PortsTaken {
				if _, ours := host.ports[port]; !ours && port >= first && port <= last {
					c.PortsFree--
				}
			}
		}
		list = append(list, c)
	}
	return list
}

func (h *hostPlan) capacityState() string {
	switch {
	case !h.obs.Alive:
		return state.CapacityLost
	case h.Drain != topology.DrainNone:
		return state.CapacityDrain
	case !h.reporting:
		return state.CapacitySilent
	default:
		return state.CapacityUp
	}
}

// rulesNeedingStagedRollout returns the reflex rules that the PutIntents command would roll out in stages.
func rulesNeedingStagedRollout(s *state.State, c state.PutIntents) (rules []string) {
	index := s.Revision() + 1
	c.Expect = nil
	next, _ := s.Apply(index, state.Command{PutIntents: &c})
	for _, st := range next.RuleRollouts() {
		if st.Begun == index {
			rules = append(rules, st.Rule)
		}
	}
	return rules
}
