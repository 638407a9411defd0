package planner

import (
	"bytes"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

const histories = 80 // random histories to run

// seeds is tiertest.Seeds for simulations that compute with their seed. They begin at 0.
func seeds(t *testing.T, n int) (list []int) {
	for _, seed := range tiertest.Seeds(t, n) {
		list = append(list, int(seed-1))
	}
	return list
}

// checkDecision checks one decision against the promises.
func (s *sim) checkDecision(d Decision, obs Observations) {
	if again := Decide(s.State, obs); !reflect.DeepEqual(d, again) {
		s.mistake("two decisions differ:\n%+v\n%+v", d, again)
	}
	if s.now%compareStatusEvery == 0 {
		if why := oneAppStatusDiffers(s.State, obs); why != "" {
			s.mistake("%s", why)
		}
	}
	if !obs.Settled && len(d.Commands) > 0 {
		s.mistake("an unsettled leader decided")
	}
	obs.GateShut = d.GateShut
	s.checkWithdrawn(d, obs)
	for _, c := range d.Commands {
		if c.Place != nil {
			if why := PortConflict(s.State, obs, c); why != "" {
				s.mistake("%s", why)
			}
			s.checkUpdates(c.Place, obs)
			s.checkMinReady(c.Place, obs)
			s.checkBadVersions(c.Place)
			s.checkLeaving(c.Place, d.GateShut)
			s.checkStops(c.Place, obs)
			s.balance.check(s, c.Place, obs, d.GateShut)
		}
	}
	for _, m := range d.Moves {
		s.checkMove(m, obs)
	}
	if s.groups != nil {
		s.groups.checkDecision(s, d)
	}
	for _, c := range d.Commands {
		if c.SetRollout != nil && c.SetRollout.Flip {
			s.checkFlip(s.App(c.SetRollout.App), obs)
		}
		s.checkOrderAndPatience(c)
	}
}

// checkFlip: a second set takes over only when it is complete and healthy.
func (s *sim) checkFlip(a App, obs Observations) {
	well, all := 0, 0
	for _, p := range s.State.PlacementsOf(a.Spec.Name) {
		if !p.Surge || p.Relief != nil {
			continue
		}
		all++
		h := obs.Hosts[p.Host]
		c := h.Copies[p.Key()]
		if p.Version == a.Version && h.Alive && h.ReportAge < MissedReport &&
			c.Generation == p.Generation && c.Ready && c.ReadyFor >= a.Spec.Update.HealthyFor.Std() {
			well++
		}
	}
	if !a.Spec.PerHost && well < a.Spec.Copies() && well < a.Spec.Copies()-s.placeless(a, obs) || well == 0 && a.Spec.Copies() > 0 {
		s.mistake("the second set of %s takes over, and %d of %d are well, of %d wanted", a.Spec.Name, well, all, a.Spec.Copies())
	}
}

// checkUpdates: deliberate stops keep the disruption budget (S5), as far as the leader can
// know. Replacements are not counted. They are surge until they take over, one ready copy for
// another, or until a higher count includes them.
func (s *sim) checkUpdates(c *UpdatePlacements, obs Observations) {
	serves := func(p Placement) bool {
		h := obs.Hosts[p.Host]
		o := h.Copies[p.Key()]
		standby := p.Surge && s.App(p.App).Spec.Update.Strategy == intent.StrategyBlueGreen
		return p.Relief == nil && h.Alive && h.ReportAge < MissedReport && o.Ready && o.Generation == p.Generation && !standby
	}
	taken, helpers := map[string]int{}, map[string]int{}
	once := map[CopyKey]bool{} // a number may be given up and used again
	take := func(key CopyKey) {
		if old, ok := s.State.Placement(key); ok && serves(old) && !once[key] {
			once[key] = true
			taken[key.App]++
			if old.Surge {
				helpers[key.App]++
			}
		}
	}
	over, gained, stopped := map[CopyKey]bool{}, map[string]int{}, map[*ColocationGroup]bool{}
	for _, p := range c.Put {
		old, ok := s.State.Placement(p.Key())
		if ok && old.Relief != nil && p.Relief == nil && old.SameHostVersionAndPorts(p) && !slices.Contains(c.Remove, p.Key()) {
			over[CopyKey{App: p.App, N: old.Relief.N}] = true
			gained[p.App]++
		}
	}
	for _, p := range c.Put {
		if old, ok := s.State.Placement(p.Key()); ok && old.Surge && !p.Surge && old.SameHostVersionAndPorts(p) {
			continue // it continues unchanged; the replaced copy is removed
		}
		if x, ok := s.State.Transfer(p.Key()); ok && !x.Paced && strings.HasPrefix(p.Leaving, "a user moves it") {
			continue // a user's request named this copy
		}
		if stopsGroup(s.State, p) {
			stopped[s.State.ColocationGroup(p.App)] = true
		}
		take(p.Key())
	}
	for _, key := range c.Remove {
		if old, ok := s.State.Placement(key); ok && (old.Surge || over[key]) { // others go because a user wants fewer
			take(key)
		}
	}
	for name, n := range taken {
		a := s.App(name)
		ready, asked, want := gained[name], 0, a.Spec.Copies()-len(a.StoppedCopies)
		for _, p := range s.State.PlacementsOf(name) {
			if serves(p) {
				ready++
			}
			if !p.Surge {
				asked++
			}
		}
		if a.Spec.PerHost || a.KeepsData() && helpers[name] > 0 {
			want = ready - helpers[name] // those of a replicated app that it was before
		}
		if !a.Spec.PerHost && asked > a.Spec.Copies() {
			continue // a user wanted fewer
		}
		if stopped[s.State.ColocationGroup(name)] {
			continue // a group stops as a whole
		}
		if parallel := max(1, a.Spec.Update.Parallel); ready-n < want-parallel && ready-n < want-parallel-s.placeless(a, obs) {
			s.mistake("%s: %d of %d ready, %d taken at once (%d surge), parallel %d", name, ready, want, n, helpers[name], parallel)
		}
	}
}

// placeless counts the copies that are asked for and that no host takes now: nothing
// waits for them.
func (s *sim) placeless(a App, obs Observations) (n int) {
	fits := func(key CopyKey) bool {
		return slices.ContainsFunc(Explain(s.State, obs, key), func(v HostFitResult) bool { return v.Fits })
	}
	asked, free := 0, CopyKey{App: a.Spec.Name, N: 0}
	for _, p := range s.State.PlacementsOf(a.Spec.Name) {
		if p.Surge {
			continue
		}
		if asked++; p.N == free.N {
			free.N++
		}
		o := obs.Hosts[p.Host]
		silent := o.Alive && o.ReportAge >= silentHostTimeout
		lost := !o.Alive && max(o.ReportAge, o.DownFor) >= a.Spec.Disconnect.Grace.Std()
		if silent || lost && (obs.GateShut || s.gate || s.freeze.Covers(a.Spec.Name) || a.Spec.Disconnect.Policy == "keep" || a.Spec.PerHost || !fits(p.Key())) {
			n++
		}
	}
	if missing := a.Spec.Copies() - asked; missing > 0 {
		gone := false // a missing copy may be on a host that has long been silent
		for _, o := range obs.Hosts {
			gone = gone || !o.Alive || o.ReportAge >= silentHostTimeout
		}
		if gone || !fits(free) {
			n += missing
		}
	}
	return n
}

// exposedTo counts the copies that have a version, except one whose host went missing with it.
// Only a second such host points to the version as the cause.
func (s *sim) exposedTo(version string, has map[CopyKey]bool, hosts map[CopyKey]string) int {
	n := 0
	for key, yes := range has {
		if !yes {
			continue
		}
		if o := s.decided.Hosts[hosts[key]]; !o.Alive || o.ReportAge >= silentHostTimeout {
			if s.lostWith == nil {
				s.lostWith = map[string]bool{}
			}
			s.lostWith[version] = true
		}
		n++
	}
	if s.lostWith[version] {
		n--
	}
	return n
}

// checkBadVersions: a failing version reaches only a few copies (contained rollout, S6).
func (s *sim) checkBadVersions(c *UpdatePlacements) {
	for _, name := range simApps {
		a, ok := s.State.App(name)
		if !ok || !a.NewVersionNotYetStable() || s.excused[name] || len(a.StoppedCopies) > 0 {
			continue
		}
		has, on := map[CopyKey]bool{}, map[CopyKey]string{}
		for _, p := range s.State.PlacementsOf(name) {
			has[p.Key()], on[p.Key()] = p.Version == a.Version, p.Host
		}
		for _, key := range c.Remove {
			delete(has, key)
		}
		for _, p := range c.Put {
			if p.App != name || p.Version != a.Version {
				continue
			}
			if a.Rollout.Outcome == OutcomeHeld && !has[p.Key()] {
				s.mistake("%s gets version %.4s after it was held", p.Key(), p.Version)
			}
			has[p.Key()], on[p.Key()] = true, p.Host
		}
		most := max(1, a.Spec.Update.Parallel, a.Spec.Update.Canary)
		if a.Spec.Update.Strategy == intent.StrategyBlueGreen {
			if a.Rollout.Phase == PhaseBeside {
				for _, p := range c.Put {
					if p.App == name && !p.Surge && p.Version == a.Version && has[p.Key()] && a.Stable != "" {
						s.mistake("%s of the first set gets version %.4s before the second set took over", p.Key(), p.Version)
					}
				}
			}
			continue
		}
		switch a.Spec.Run.Env["GOES"] {
		case "bad", "hang", "flap", "errs":
		default:
			continue
		}
		if reached := s.exposedTo(a.Version, has, on); reached > most {
			s.mistake("a bad version of %s reaches %d copies", name, reached)
		}
	}
}

// checkStops: a drain stops no copy that another host takes, or whose place is held by
// the gate or a freeze.
func (s *sim) checkStops(c *UpdatePlacements, obs Observations) {
	goes := map[string]bool{} // apps of which other copies change hosts as well: they may take the room
	for _, p := range c.Put {
		goes[p.App] = true
	}
	for _, key := range c.Remove {
		p, ok := s.State.Placement(key)
		host, _ := s.State.Host(p.Host)
		a, declared := s.State.App(key.App)
		if !ok || !declared || p.Surge || goes[key.App] || !host.MayStop || a.Spec.PerHost || len(s.State.PlacementsOf(key.App)) > a.Spec.Copies() {
			continue
		}
		lost := !obs.Hosts[p.Host].Alive
		if lost && (obs.GateShut || s.freeze.Covers(key.App)) {
			s.mistake("%s is taken off %s though the gate or a freeze holds", key, p.Host)
		}
		if lost && a.Spec.Disconnect.Policy == intent.DisconnectKeep {
			continue
		}
		for _, v := range Explain(s.State, obs, key) {
			if v.Fits && v.Host != p.Host {
				s.mistake("%s is stopped on %s, and %s takes it", key, p.Host, v.Host)
			}
		}
	}
}

// checkLeaving: while the failure gate (S9) is closed or the app is frozen, copies stop only
// at a user's request.
func (s *sim) checkLeaving(c *UpdatePlacements, shut bool) {
	for _, p := range c.Put {
		old, ok := s.State.Placement(p.Key())
		byItself := strings.Contains(p.Leaving, "keeps failing") || strings.HasPrefix(p.Leaving, "evicted by")
		if ok && old.Leaving == "" && byItself && (shut || s.freeze.Covers(p.App)) {
			s.mistake("%s is to leave %s though the gate or a freeze holds: %s", p.Key(), p.Host, p.Leaving)
		}
	}
}

// checkMove: no copy moves needlessly, without evidence, or past the failure gate (S9).
func (s *sim) checkMove(m Move, obs Observations) {
	from := obs.Hosts[m.From]
	host, _ := s.State.Host(m.From)
	if p, _ := s.State.Placement(m.Copy); p.Goal != "" || strings.HasPrefix(m.Reason, "a user move") {
		return // see dataWatch
	}
	if m.As != nil {
		return // the old copy runs until this one is ready: see balanceWatch
	}
	unhealthy := 0
	for _, o := range obs.Hosts {
		if !o.Alive || o.ReportAge >= MissedReport {
			unhealthy++
		}
	}
	if !from.Alive {
		if unhealthy > 1 && unhealthy*10 > 3*len(obs.Hosts) {
			s.mistake("%s moved off %s while %d of %d hosts look unhealthy", m.Copy, m.From, unhealthy, len(obs.Hosts))
		}
		if a := s.App(m.Copy.App); a.Spec.Disconnect.Policy == "keep" || max(from.ReportAge, from.DownFor) < a.Spec.Disconnect.Grace.Std() {
			s.mistake("%s moved off %s, silent for %s", m.Copy, m.From, from.ReportAge)
		}
		return
	}
	a := s.App(m.Copy.App)
	refused := len(a.Spec.Place.Require) > 0 && from.Labels["zone"] == "c" ||
		strings.Contains(m.Reason, "place.hosts") || strings.Contains(m.Reason, "avoids")
	if g := s.State.ColocationGroup(m.Copy.App); g != nil {
		refused = refused || strings.Contains(m.Reason, "group") || strings.Contains(m.Reason, "does not satisfy")
	}
	if host.Drain == DrainNone && !refused && !strings.Contains(m.Reason, "cannot take version") &&
		!strings.Contains(m.Reason, "keeps failing") && !strings.HasPrefix(m.Reason, "evicted by") {
		s.mistake("%s moved off %s for nothing: %s", m.Copy, m.From, m.Reason)
	}
	if x := s.hosts[m.From].procs[m.Copy]; x != nil && !x.gone {
		s.mistake("%s was placed on %s while it runs on %s", m.Copy, m.To, m.From)
	}
}

// checkMesh: each copy has at most one process, except on hosts that were cut off. No
// placement is surplus, and no port is used twice.
func (s *sim) checkMesh() {
	for _, name := range s.names {
		h := s.hosts[name]
		for key, x := range h.procs {
			if p, ok := s.State.Placement(key); ok && p.Host == name && !h.deaf && !h.mute {
				x.tainted = false
			}
		}
	}
	running := map[CopyKey]string{}
	for _, name := range s.names {
		for key, x := range s.hosts[name].procs {
			if x.gone || x.tainted {
				continue
			}
			if other, ok := running[key]; ok {
				s.mistake("%s runs on %s and %s", key, other, name)
			}
			running[key] = name
		}
	}
	for _, a := range s.State.Apps() {
		s.checkCounts(a)
	}
	if s.networks {
		s.checkNetworks()
	}
}

// checkCounts: copies do not exceed the count and the surge of the update policy (disruption
// budget, S5).
func (s *sim) checkCounts(a App) {
	if r := a.Rollout; r.Back && r.Phase == PhaseCanary {
		s.mistake("%s tries out what was proved before: %+v", a.Spec.Name, r)
	}
	asked, surge := 0, 0
	for _, p := range s.State.PlacementsOf(a.Spec.Name) {
		if p.Surge {
			surge++
		} else {
			asked++
		}
	}
	if s.now-s.office <= 6 || s.justChanged(a) {
		return
	}
	if !a.Spec.PerHost && asked > a.Spec.Copies() {
		s.mistake("%s has %d placements, wants %d", a.Spec.Name, asked, a.Spec.Copies())
	}
	limit := max(1, a.Spec.Update.Parallel, a.Spec.Update.Canary)
	switch {
	case a.Spec.Update.Strategy == intent.StrategyBlueGreen && a.Spec.PerHost:
		limit = len(s.State.Hosts())
	case a.Spec.Update.Strategy == intent.StrategyBlueGreen:
		limit = a.Spec.Copies()
	}
	if surge > limit {
		s.mistake("%s has %d surge copies, %d are allowed", a.Spec.Name, surge, limit)
	}
}

func (s *sim) justChanged(a App) bool { return a.Modified+50 > s.Index }

// heal ends all faults. The mesh must then converge to the declared state.
func (s *sim) heal() {
	s.say("HEAL")
	for _, name := range s.names {
		h := s.hosts[name]
		s.revive(h)
		h.mute = false
		h.labels = map[string]string{"zone": []string{"a", "b"}[s.rnd.IntN(2)]}
		s.Apply(Command{SetDrain: &SetDrain{Host: name, Drain: DrainNone}})
	}
	quiet := 0
	for range 400 {
		before := s.State
		s.tick()
		if quiet++; s.State != before {
			quiet = 0
		}
		if quiet > 140 { // longer than the gate
			break
		}
	}
	if quiet <= 140 {
		s.mistake("the mesh does not come to rest")
	}
	for _, st := range Status(s.State, s.observe()) {
		a := s.App(st.App)
		bad := a.Spec.Run.Env["GOES"] != "well" && a.Spec.Run.Env["GOES"] != "slow"
		held := bad || a.Spec.Run.Env["SMOKE"] == "bad" || strings.Contains(a.Rollout.Reason, "found no room")
		if slices.ContainsFunc(st.Copies, func(c CopyStatus) bool {
			return strings.Contains(c.Why, "host will do") || strings.Contains(c.Why, "without enough") || strings.Contains(c.Why, "ruled out") ||
				a.Spec.PerHost && strings.Contains(c.Why, "unable to give a copy its own network")
		}) || strings.Contains(st.Why, "host will do") || strings.Contains(st.Why, "the second set waits for it") {
			continue // the app requests more than the mesh has, and its status shows that
		}
		if a.Spec.Run.Env["GOES"] == "dies" && !a.NewVersionNotYetStable() {
			continue // never converges: on a real host the restart limit ends it
		}
		switch {
		case st.State == AppSteady && (st.Ready != st.Want || bad && st.Want > 0 && a.Spec.Run.Env["GOES"] != "flap" && a.Spec.Run.Env["GOES"] != "dies"),
			st.State != AppSteady && st.State != AppStopped && st.State != AppHeld && !(bad && st.State == AppDegraded), // declared while it had no copies

			st.State == AppHeld && !held:
			s.mistake("%s is %s (%s), %d of %d ready: %+v", st.App, st.State, st.Why, st.Ready, st.Want, st.Copies)
		}
	}
	s.checkSnapshot()
}

func (s *sim) checkSnapshot() {
	data := SnapshotOf(s.T, s.State)
	back, err := Read(bytes.NewReader(data))
	if err != nil {
		s.mistake("read snapshot: %v", err)
		return
	}
	if !bytes.Equal(data, SnapshotOf(s.T, back)) {
		s.mistake("a snapshot read and written differs")
	}
	obs := s.observe()
	if !reflect.DeepEqual(Decide(s.State, obs), Decide(back, obs)) {
		s.mistake("a restored state decides otherwise")
	}
}

// TestInvariantsHoldUnderRandomFaults runs whole meshes through random faults and changes.
func TestInvariantsHoldUnderRandomFaults(t *testing.T) {
	for _, seed := range seeds(t, histories) {
		randomHistory(t, seed, Rebalance{}, false)
	}
}

// TestRapidDeleteAndRedeclare deletes and redeclares apps before hosts have reported on their
// assignments.
func TestRapidDeleteAndRedeclare(t *testing.T) {
	for _, seed := range seeds(t, histories/2) {
		randomHistory(t, seed, Rebalance{}, true)
	}
}

// randomHistory runs one history, and returns how many copies were moved to balance.
func randomHistory(t *testing.T, seed int, set Rebalance, hasty bool) int {
	s := &sim{hasty: hasty, World: NewWorld(t), rnd: rand.New(rand.NewPCG(uint64(seed), 1)), hosts: map[string]*simHost{}, excused: map[string]bool{}}
	s.Apply(Command{Rebalance: &SetRebalance{Rebalance: set}})
	return s.history(seed)
}

// history runs a random history from an empty mesh.
func (s *sim) history(seed int) int {
	for i, zone := range []string{"a", "b", "c", "a", "b"}[:3+s.rnd.IntN(3)] {
		s.addHost("h"+string(rune('1'+i)), zone)
	}
	for range 4 {
		s.declare()
	}
	for range 150 {
		if s.rnd.IntN(5) == 0 {
			s.trouble()
		}
		s.tick()
	}
	s.heal()
	if len(s.mistakes) > 0 {
		s.T.Fatalf("seed %d:\n%s\n\n%s", seed, strings.Join(s.log, "\n"), strings.Join(s.mistakes, "\n"))
	}
	return s.balance.done
}
