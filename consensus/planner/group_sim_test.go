package planner

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// TestColocatedAppsKeepOneHostAndTheirDataUnderRandomFaults runs meshes through random faults, changes and moves while their apps join and
// leave groups. Each copy that mounts a shared volume sees all that any copy has written there, and
// at rest each group is on one host.
func TestColocatedAppsKeepOneHostAndTheirDataUnderRandomFaults(t *testing.T) {
	moved, joined := 0, 0
	for _, seed := range seeds(t, histories) {
		w := groupHistory(t, seed, false)
		moved, joined = moved+w.moved, joined+w.joined
	}
	t.Logf("%d shared volumes moved, %d copies went to their group", moved, joined)
	if moved < 20 || joined < 20 {
		tiertest.TooFew(t, "%d shared volumes moved and %d copies went to their group: too few to say anything", moved, joined)
	}
}

func groupHistory(t *testing.T, seed int, updates bool) *groupWatch {
	w := &groupWatch{updates: updates, stateless: seed%3 == 0 && !updates, written: map[uint64]int{}, dirs: map[string]*simDir{}}
	s := &sim{World: NewWorld(t), rnd: rand.New(rand.NewPCG(uint64(seed), 3)), hosts: map[string]*simHost{}, excused: map[string]bool{}, groups: w}
	s.Apply(Command{Rebalance: &SetRebalance{Rebalance: []Rebalance{{}, tenIn10m}[seed%2]}})
	if updates {
		s.Apply(Command{SetLevel: &RaiseFeatureLevel{Level: LineageLevel}})
	}
	for i, zone := range []string{"a", "b", "c", "a", "b"}[:3+s.rnd.IntN(3)] {
		s.addHost("h"+string(rune('1'+i)), zone)
		s.hosts[s.names[i]].cpu, s.hosts[s.names[i]].incoming = 12, map[uint64]*simIncoming{}
	}
	for _, name := range []string{"db", "api", "web"} {
		s.declareAs(name)
	}
	for range 250 {
		switch s.rnd.IntN(16) {
		case 0, 1:
			s.trouble()
		case 2:
			move := MoveCopy{App: s.anyApp(), Host: s.names[s.rnd.IntN(len(s.names))]}
			s.say("user: move %s to %s: %v", move.App, move.Host, s.Apply(Command{MoveCopy: &move}).Err)
		}
		s.tick()
	}
	s.heal()
	w.checkRest(s)
	if len(s.mistakes) > 0 {
		t.Fatalf("seed %d:\n%s\n\n%s", seed, strings.Join(s.log, "\n"), strings.Join(s.mistakes, "\n"))
	}
	return w
}

// groupWatch tracks the shared volume of app db.
type groupWatch struct {
	stateless     bool               // no app has a volume
	written       map[uint64]int     // how much all copies have written, by App.Created
	dirs          map[string]*simDir // by host
	moved, joined int

	updates          bool // versions migrate, and choose their order
	surged, migrated int  // seconds for which a surge copy of db ran, and a copy was past its deadline
}

// shape lets api and web join db or each other, in most of their versions.
func (w *groupWatch) shape(a *intent.App, rnd *rand.Rand) {
	if a.Count == nil {
		a.Count, a.PerHost = new(1), false
	}
	if a.Place.Avoid = nil; a.Run.Env["GOES"] == "dies" { // without another host the mesh would never converge
		a.Run.Env["GOES"] = "late"
	}
	a.Disconnect.Policy = intent.DisconnectReplace
	switch tie := rnd.IntN(5); {
	case a.Name == "db":
		if delete(a.Ports, "sql"); !w.stateless {
			a.Volumes, a.Update.Strategy = map[string]intent.Volume{"data": {Path: "/data", Shared: true}}, intent.StrategyRolling
		}
	case tie == 0:
	case tie == 1 && a.Name == "web":
		a.Place.With = []string{"api"}
	case tie == 1 || w.stateless:
		a.Place.With = []string{"db"}
	default:
		a.Volumes = map[string]intent.Volume{"data": {Path: "/data", From: "db"}}
	}
	if w.updates {
		shapeUpdate(a, rnd)
	}
}

// work lets each copy that mounts the volume write to it, and copies it as the transfers order.
func (w *groupWatch) work(s *sim) {
	for _, name := range s.names {
		h := s.hosts[name]
		for _, a := range h.seen.Assignments {
			x := h.procs[a.Placement.Key()]
			if h.dead || x == nil || x.gone || x.p.Generation != a.Placement.Generation || len(a.Spec.Volumes) == 0 {
				continue
			}
			data, created := a.Data, a.Created
			if len(a.Borrowed) > 0 {
				data, created = a.Borrowed[0].Data, a.Borrowed[0].Created
			}
			if data.ID == 0 {
				s.mistake("%s runs on %s without the data of its lender", a.Placement.Key(), name)
				continue
			}
			dir := w.open(s, h, data)
			if dir.written != w.written[created] {
				s.mistake("%s sees %d of %d writes on %s", a.Placement.Key(), dir.written, w.written[created], name)
			}
			if p, _ := s.State.Placement(a.Placement.Key()); p.Surge && p.App == "db" {
				w.surged++
			}
			if x.migrates && s.now < x.readyAt && seconds(s.now-x.began) > a.Spec.Update.Deadline.Std() {
				w.migrated++
			}
			dir.written++
			w.written[created] = dir.written
		}
	}
	for _, name := range s.names {
		for _, x := range s.hosts[name].seen.Transfers {
			h, from := s.hosts[name], s.hosts[x.From]
			if in := h.incoming[x.ID]; x.To != name || h.dead || h.deaf || from.dead || from.deaf || in != nil && in.Done {
				continue
			}
			in := &simIncoming{TransferObs: TransferObs{Synced: true, Done: x.Final}}
			if home, _ := s.App("db").DataLocation(0); x.N == 0 && home.Host == x.From {
				in.written = w.open(s, from, home.Data).written
			}
			h.incoming[x.ID] = in
		}
	}
}

// open returns the directory of the volume on a host, after it has put the wanted data there.
func (w *groupWatch) open(s *sim, h *simHost, data Data) *simDir {
	if dir := w.dirs[h.name]; dir != nil && dir.id == data.ID {
		return dir
	}
	dir := &simDir{id: data.ID}
	if in := h.incoming[data.ID]; data.Origin == DataMoved && (in == nil || !in.Done) {
		s.mistake("the volume is used on %s, and its data has not arrived", h.name)
	} else if data.Origin == DataMoved {
		dir.written = in.written
		w.moved++
	}
	w.dirs[h.name] = dir
	return dir
}

// checkDecision: a copy changes its host only to join its group, or together with the whole group.
func (w *groupWatch) checkDecision(s *sim, d Decision) {
	for _, m := range d.Moves {
		g := s.State.ColocationGroup(m.Copy.App)
		if g == nil {
			continue
		}
		after, _ := s.State.Apply(s.Index+1, d.Commands[0])
		hosts, before := hostsOf(after, g), hostsOf(s.State, g)
		switch homes := s.State.DataLocationsOf(g); {
		case m.As != nil:
			s.mistake("%s of a group is replaced by %s", m.Copy, m.As)
		case slices.Contains(before, m.To) || len(homes) > 0 && homes[0].Host == m.To:
			w.joined++
		case len(hosts) > 1:
			s.mistake("%s moves to %s, and leaves its %s on %v", m.Copy, m.To, g, hosts)
		}
	}
}

// checkRest: no move is left, and a group is on one host unless its status says why not.
func (w *groupWatch) checkRest(s *sim) {
	if left := s.State.Transfers(); len(left) > 0 {
		s.mistake("transfers are left: %+v", left)
	}
	for _, st := range Status(s.State, s.observe()) {
		for _, c := range st.Copies {
			if p, _ := s.State.Placement(copyKeyOf(c.ID)); p.Leaving != "" {
				s.mistake("%s is still leaving: %s", c.ID, p.Leaving)
			}
			// The disruption budget keeps a ready copy where it is while others fail.
			if st.Group != nil && st.State == AppSteady && c.Host != "" && c.Host != st.Group.Host && !strings.Contains(c.Why, "ruled out") {
				s.mistake("%s is on %s, and its group on %s: %s", c.ID, c.Host, st.Group.Host, c.Why)
			}
		}
	}
}

func copyKeyOf(id string) (key CopyKey) {
	if err := key.UnmarshalText([]byte(id)); err != nil {
		panic(fmt.Sprint(id, err))
	}
	return key
}

// hostsOf returns the hosts of a group's copies, sorted.
func hostsOf(s *State, g *ColocationGroup) (hosts []string) {
	for _, name := range g.Apps {
		for _, p := range s.PlacementsOf(name) {
			hosts = append(hosts, p.Host)
		}
	}
	slices.Sort(hosts)
	return slices.Compact(hosts)
}

// stopsGroup reports whether a placement stops a copy for the move of its whole group.
func stopsGroup(s *State, p Placement) bool {
	return s.ColocationGroup(p.App) != nil && p.Leaving != "" && !strings.HasPrefix(p.Leaving, "its group")
}
