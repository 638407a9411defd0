package topology

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
)

// WhatIf is the input of a preview: intents to declare (nil: none), hosts to lose and hosts to
// drain, all at once.
type WhatIf struct {
	Put   *PutIntents
	Lose  []string
	Drain []string
	// Voters are the hosts that vote now; nil: not known, and taken to be enough.
	Voters []string
}

// Preview is the simulated result of a WhatIf.
type Preview struct {
	Changes []intent.Change `json:"changes"`
	// Refused lists the apps in Put that the signing policy or image_root does not admit. One such
	// app makes the whole apply fail. The rest of the preview assumes that all are admitted.
	Refused []Refusal `json:"refused,omitempty"`
	// Staged are the reflexes, by RuleKey, that would be in force on one host first.
	Staged []string `json:"staged,omitempty"`
	Rest
	Held string `json:"held,omitempty"` // why lost hosts keep their copies; see IfRemoved
	// IfRemoved is the result if an operator removed the hosts in Lose. It is set when the
	// mesh would not move their copies by itself, as when the failure gate shuts.
	IfRemoved *Rest `json:"if_removed,omitempty"`
	// Singletons is how long each singleton may be down when its host is lost.
	Singletons []Failover `json:"singletons,omitempty"`
	// Data is the stored data of the removed apps, as far as hosts reported it.
	Data []AppData `json:"data,omitempty"`
	// Left lists large data that moving copies leave behind because their apps have no volume.
	Left []AppData `json:"left,omitempty"`
	// Warnings are likely mistakes in the declarations, one line each.
	Warnings []string  `json:"warnings,omitempty"`
	Err      *Rejected `json:"-"` // Put, or a host to lose or drain, would be refused
}

// AppData is the data that an app's copies have stored on one host.
type AppData struct {
	App   string `json:"app"`
	Host  string `json:"host"`
	Bytes int64  `json:"bytes"`          // -1: not known
	More  bool   `json:"more,omitempty"` // there is more; not all was measured
	// Kept is the directory of the host where the data stays until Until when the app is
	// removed. Empty: the agent there is of an earlier release and deletes it at once.
	Kept  string    `json:"kept,omitempty"`
	Until time.Time `json:"until,omitzero"`
	// Volume is set if the app has volumes. Their data is always kept; Kept is empty only
	// until the host has reported the data.
	Volume bool `json:"volume,omitempty"`
}

// Rest is the final state of a simulation, compared with the current state.
type Rest struct {
	Moves    []Move     `json:"moves"`
	Unplaced []Unplaced `json:"unplaced"`
	Placed   []Placed   `json:"placed"` // copies that have no host now and get one
	Ended    []Placed   `json:"ended"`  // copies that have a host now and would be removed
	Down     []Down     `json:"down"`   // copies that stay where nothing can run
	// Stops lists the copies on draining hosts that no other host takes. They are down while
	// the host is drained.
	Stops    []Down     `json:"stops,omitempty"`
	Capacity []Capacity `json:"capacity"` // every host of the roster, by name
	// Converged is false if the simulation had not finished after Steps decisions. The other
	// fields then show its progress so far.
	Converged bool `json:"converged"`
	Steps     int  `json:"steps"`
	// Paced is false if the mesh is too large to simulate updates at their declared pace.
	// Copies that compete for room may then be placed differently in reality.
	Paced bool `json:"paced"`
}

// Refusal is an app whose package is not admitted.
type Refusal struct {
	App     string `json:"app"`
	Package string `json:"package"` // its digest; empty if the reason is image_root
	Reason  string `json:"reason"`
}

// Placed is a copy with its host.
type Placed struct {
	Copy CopyKey `json:"copy"`
	Host string  `json:"host"`
}

// Down is a copy that stays on a lost host, and why.
type Down struct {
	Copy   CopyKey `json:"copy"`
	Host   string  `json:"host"`
	Reason string  `json:"reason"`
}

// Capacity holds a host's total and free resources. A host that takes no copies has nothing
// free. Ports counts dynamic ports.
type Capacity struct {
	Host       string  `json:"host"`
	State      string  `json:"state"`  // one of the Capacity… states
	Before     int     `json:"before"` // copies placed on it now
	Copies     int     `json:"copies"` // copies placed on it then
	CPU        float64 `json:"cpu"`    // cores
	CPUFree    float64 `json:"cpu_free"`
	Memory     int64   `json:"memory"` // bytes
	MemoryFree int64   `json:"memory_free"`
	Ports      int     `json:"ports"`
	PortsFree  int     `json:"ports_free"`
}

// The states of a host in a preview.
const (
	CapacityUp     = "up"
	CapacityLost   = "lost"   // dead by gossip, or supposed to be
	CapacitySilent = "silent" // alive by gossip, but the leader does not hear from it
	CapacityDrain  = "drain"  // draining or drained
)

// Plan previews w. It applies w to copies of s and obs, and runs Decide until nothing is left
// to do. It assumes that live hosts follow their assignments at once and that new copies are
// healthy.
func Plan(s *State, obs Observations, w WhatIf) Preview {
	preview := Preview{Changes: []intent.Change{}}
	if w.Put != nil {
		w.Put = new(*w.Put)
		w.Put.Intents = s.secrets.Bind(w.Put.Intents)
		if preview.Err = CheckDependencies(s, *w.Put); preview.Err != nil {
			return preview
		}
		preview.Changes = append(preview.Changes, Changes(s, *w.Put)...)
		preview.Refused = refusals(s, *w.Put)
		preview.Staged = wouldStage(s, *w.Put)
	}
	if why := leaderless(obs, w); why != "" {
		return preview.withoutLeader(s, obs, w, why)
	}
	sim, err := simulate(s, obs, w, nil)
	if err != nil {
		preview.Err = err
		return preview
	}
	preview.Rest, preview.Held = sim.outcome(s), sim.last.Held
	preview.Singletons = failovers(s, sim.state, obs)
	if preview.Held != "" && len(w.Lose) > 0 {
		if sim, err := simulate(s, obs, w, w.Lose); err == nil {
			removed := sim.outcome(s)
			preview.IfRemoved = &removed
		}
	}
	return preview
}

// leaderless returns why losing the hosts in w leaves no quorum, or "".
func leaderless(obs Observations, w WhatIf) string {
	var lost []string
	for _, name := range w.Voters {
		if slices.Contains(w.Lose, name) || !obs.Hosts[name].Alive {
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

// withoutLeader returns the preview for a mesh without a quorum. Nothing changes, except that
// singletons stop when their leases expire.
func (p Preview) withoutLeader(s *State, obs Observations, w WhatIf, why string) Preview {
	sim := newSimulation(s, obs)
	if p.Err = sim.suppose(WhatIf{Lose: w.Lose}); p.Err != nil {
		return p
	}
	sim.converged, sim.paced, sim.last.Held = true, true, why
	p.Rest, p.Held, p.Singletons = sim.outcome(s), why, failovers(s, s, obs)
	for _, l := range s.Leases() {
		c, ok := s.Placement(CopyKey{App: l.App})
		if ok && !l.Over && !c.Stopped && c.Host == l.Host && sim.obs.Hosts[l.Host].Alive {
			p.Down = append(p.Down, Down{c.Key(), c.Host, "its lease ends, because renewal needs a leader"})
		}
	}
	return p
}

// Changes returns the differences between put and the declared intents.
func Changes(s *State, put PutIntents) []intent.Change {
	var old intent.Intents
	named := map[string]bool{}
	for _, a := range put.Intents.Apps {
		named[a.Name] = true
	}
	for _, a := range s.Apps() {
		if named[a.Spec.Name] || put.Prune && put.Set != "" && a.Set == put.Set {
			old.Apps = append(old.Apps, a.Spec)
		}
	}
	clear(named)
	for _, r := range put.Intents.Reflexes {
		named[r.Name] = true
	}
	for _, r := range s.Reflexes() {
		if named[r.Spec.Name] || put.Prune && put.Set != "" && r.Set == put.Set {
			old.Reflexes = append(old.Reflexes, r.Spec)
		}
	}
	clear(named)
	for _, x := range put.Intents.Senses {
		named[x.Name] = true
	}
	for _, x := range s.Senses() {
		if named[x.Spec.Name] || put.Prune && put.Set != "" && x.Set == put.Set {
			old.Senses = append(old.Senses, x.Spec)
		}
	}
	return intent.Diff(old, put.Intents)
}

// outcome compares the final state of the simulation with the initial one.
func (sim *simulation) outcome(began *State) Rest {
	out := Rest{
		Moves: []Move{}, Unplaced: append([]Unplaced{}, sim.last.Unplaced...), Placed: []Placed{}, Ended: []Placed{}, Down: []Down{},
		Converged: sim.converged, Steps: sim.steps, Paced: sim.paced,
	}
	missed := map[CopyKey]bool{}
	for _, u := range sim.last.Unplaced {
		missed[u.Copy] = true
	}
	out.Unplaced = append(out.Unplaced, sim.stuck(missed)...)
	renamed := sim.renamed()
	for before := range values(began.copies) {
		key := before.Key()
		now, ok := sim.state.copies.Get(copyKey(key))
		if app, _ := began.apps.Get([]byte(before.App)); app.spent(*before) {
			continue // a finished run; the next run gets its own placement
		}
		as, goesOn := renamed[key]
		switch {
		case goesOn:
			name := as.Key()
			out.Moves = append(out.Moves, Move{Copy: key, From: before.Host, To: as.Host, Reason: sim.reason(key, before.Host), As: &name})
		case ok && now.Host != before.Host:
			out.Moves = append(out.Moves, Move{Copy: key, From: before.Host, To: now.Host, Reason: sim.reason(key, before.Host)})
		case !ok && !missed[key]:
			out.Ended = append(out.Ended, Placed{key, before.Host})
		}
	}
	for now := range values(sim.state.copies) {
		_, goesOn := sim.origin[now.Key()]
		if _, had := began.copies.Get(copyKey(now.Key())); !had && !goesOn {
			out.Placed = append(out.Placed, Placed{now.Key(), now.Host})
		}
	}
	out.Down = append(out.Down, sim.down(missed)...)
	out.Stops = sim.stops(began)
	out.Capacity = sim.capacity(began)
	return out
}

// stuck lists the copies that remain on a draining host because they wait for other copies,
// not for a place.
func (sim *simulation) stuck(missed map[CopyKey]bool) (list []Unplaced) {
	for _, h := range sim.state.Hosts() {
		if h.Drain == DrainNone || !sim.obs.Hosts[h.Name].Alive {
			continue
		}
		for p := range prefixed(sim.state.onHost, h.Name) {
			if !missed[p.Key()] {
				list = append(list, Unplaced{p.Key(), fmt.Sprintf("stays on %s although host %s is being emptied: too few other copies of %s would be well for it to stop", h.Name, h.Name, p.App)})
			}
		}
	}
	return list
}

// stops lists the copies that a drain stops because no other host takes them.
func (sim *simulation) stops(began *State) (list []Down) {
	for _, h := range sim.state.Hosts() {
		if before, ok := began.Host(h.Name); h.Drain == DrainNone || !ok || before.Drain == DrainDrained {
			continue
		}
		for p := range prefixed(began.onHost, h.Name) {
			if app, ok := sim.state.apps.Get([]byte(p.App)); ok && app.Spec.PerHost && !p.Surge && !p.Stopped {
				list = append(list, Down{p.Key(), h.Name, "it is the copy of host " + h.Name + " (per_host)"})
			}
		}
		for _, u := range sim.last.Stays {
			if p, ok := sim.state.Placement(u.Copy); ok && p.Host == h.Name && !p.Stopped {
				list = append(list, Down{u.Copy, h.Name, u.Reason})
			}
		}
	}
	return list
}

func (sim *simulation) reason(key CopyKey, from string) string {
	if sim.removed[from] {
		return "host " + from + " is removed"
	}
	return sim.reasons[key]
}

// down lists the copies that remain on dead hosts, except those that a user stopped or that
// are listed as unplaced.
func (sim *simulation) down(missed map[CopyKey]bool) (list []Down) {
	for _, h := range sim.state.Hosts() {
		if sim.obs.Hosts[h.Name].Alive {
			continue
		}
		for p := range prefixed(sim.state.onHost, h.Name) {
			app, _ := sim.state.apps.Get([]byte(p.App))
			if p.Stopped && p.Leaving == "" || missed[p.Key()] {
				continue
			}
			list = append(list, Down{p.Key(), h.Name, sim.whyDown(app, h.Name)})
		}
	}
	return list
}

func (sim *simulation) whyDown(app *appEntry, host string) string {
	switch {
	case app.Spec.PerHost:
		return "it is the copy of host " + host
	case app.Spec.Disconnect.Policy == intent.DisconnectKeep:
		return fmt.Sprintf("%s says disconnect = keep: it waits for host %s", app.Spec.Name, host)
	case sim.last.Held != "":
		return "nothing moves by itself"
	default:
		return "it stays on host " + host
	}
}

// capacity returns the free resources of every host.
func (sim *simulation) capacity(began *State) []Capacity {
	view := newMeshView(sim.state, sim.obs)
	list := make([]Capacity, 0, len(view.hosts))
	for _, host := range view.hosts {
		first, last := max(1, host.obs.PortMin), min(65535, host.obs.PortMax)
		c := Capacity{
			Host: host.Name, State: host.capacityState(), Copies: host.copies,
			CPU: host.obs.CPU, Memory: host.obs.Memory, Ports: max(0, last-first+1),
		}
		for p := range prefixed(began.onHost, host.Name) {
			if app, _ := began.apps.Get([]byte(p.App)); !app.spent(*p) {
				c.Before++
			}
		}
		if c.State == CapacityUp {
			c.CPUFree = max(0, host.obs.CPU-host.cpu)
			c.MemoryFree = host.freeMemory()
			c.PortsFree = c.Ports
			for port := range host.ports {
				if port >= first && port <= last {
					c.PortsFree--
				}
			}
			for _, port := range host.obs.Ports {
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
		return CapacityLost
	case h.Drain != DrainNone:
		return CapacityDrain
	case !h.fresh:
		return CapacitySilent
	default:
		return CapacityUp
	}
}

// refusals returns the apps of an apply that the policies would reject, in declared
// order.
func refusals(s *State, put PutIntents) (list []Refusal) {
	for _, spec := range put.Intents.Apps {
		if why := s.images.forbidden(spec.Run); why != "" {
			list = append(list, Refusal{App: spec.Name, Reason: why})
		} else if why := s.keyring.unsigned(spec.Run); why != "" && s.needsAdmission(spec) {
			list = append(list, Refusal{spec.Name, packageOf(spec.Run), why})
		}
	}
	return list
}

// wouldStage returns the reflexes that a PutIntents would stage.
func wouldStage(s *State, c PutIntents) (rules []string) {
	index := s.revision + 1
	c.Expect = nil
	next, _ := s.Apply(index, Command{PutIntents: &c})
	for st := range values(next.stages) {
		if st.Begun == index {
			rules = append(rules, st.Rule)
		}
	}
	return rules
}
