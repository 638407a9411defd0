package planner

import (
	"math/rand/v2"
	"strings"
	"testing"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// TestNoDataIsLostUnderRandomFaults runs meshes whose apps have volumes through random faults, changes and
// moves. A running copy has all data that it ever wrote, unless it was assigned to start
// empty. A copy that waits for its data never has two processes.
func TestNoDataIsLostUnderRandomFaults(t *testing.T) {
	moved, emptied := 0, 0
	for _, seed := range seeds(t, histories) {
		d := lineage(t, seed)
		moved, emptied = moved+d.moved, emptied+d.emptied
	}
	if moved < 20 || emptied < 5 {
		tiertest.TooFew(t, "%d transfers and %d empty begins in %d histories: too few to say anything", moved, emptied, histories)
	}
}

func lineage(t *testing.T, seed int) *dataWatch {
	d := &dataWatch{truth: map[CopyKey]int{}, known: map[opened]bool{}}
	s := &sim{World: NewWorld(t), rnd: rand.New(rand.NewPCG(uint64(seed), 2)), hosts: map[string]*simHost{}, excused: map[string]bool{}, data: d}
	for i, zone := range []string{"a", "b", "c", "a", "b"}[:3+s.rnd.IntN(3)] {
		s.addHost("h"+string(rune('1'+i)), zone)
	}
	for range 4 {
		s.declare()
	}
	for range 200 {
		switch s.rnd.IntN(12) {
		case 0, 1:
			s.trouble()
		case 2, 3:
			s.moveSome()
		}
		s.tick()
	}
	s.heal()
	if len(s.mistakes) > 0 {
		t.Fatalf("seed %d:\n%s\n\n%s", seed, strings.Join(s.log, "\n"), strings.Join(s.mistakes, "\n"))
	}
	return d
}

// dataWatch tracks the data that copies have written, and how much of it their hosts have.
type dataWatch struct {
	truth          map[CopyKey]int // how much each copy has written
	known          map[opened]bool // the data that copies have started with
	moved, emptied int
}

// opened is data that a copy has begun with.
type opened struct {
	key  CopyKey
	data Data
}

// simDir is the directory of a copy on a host.
type simDir struct {
	id      uint64 // of its Data
	written int
}

// simIncoming is data on its way to a host.
type simIncoming struct {
	TransferObs
	written int
}

// shape gives apps volumes. An app's name selects the policy for its data.
func (d *dataWatch) shape(a *intent.App, rnd *rand.Rand) {
	loss := map[string]string{"api": intent.OnLossEmpty, "db": intent.OnLossWait}[a.Name]
	if loss == "" || a.Name == "api" && rnd.IntN(5) == 0 {
		return
	}
	a.Volumes = map[string]intent.Volume{"data": {OnLoss: loss}}
	a.Update.Strategy = intent.StrategyRolling
	a.Disconnect.Policy = intent.DisconnectReplace
	if a.Run.Env["GOES"] == "dies" { // without another host the mesh would never converge
		a.Run.Env["GOES"] = "late"
	}
}

// moveSome is a user who moves a copy, sometimes back.
func (s *sim) moveSome() {
	all := s.State.PlacementsOf([]string{"api", "db"}[s.rnd.IntN(2)])
	if len(all) == 0 {
		return
	}
	p, to := all[s.rnd.IntN(len(all))], s.names[s.rnd.IntN(len(s.names))]
	s.say("user: move %s from %s to %s", p.Key(), p.Host, to)
	s.Apply(Command{MoveCopy: &MoveCopy{App: p.App, N: p.N, Host: to, Paced: s.rnd.IntN(2) == 0}})
}

// work simulates one second of data handling, after the hosts have handled their copies.
func (d *dataWatch) work(s *sim) {
	runs := map[CopyKey]string{}
	for _, name := range s.names {
		h := s.hosts[name]
		if h.dirs == nil {
			h.dirs, h.incoming = map[CopyKey]*simDir{}, map[uint64]*simIncoming{}
		}
		if h.dead {
			continue
		}
		for _, a := range h.seen.Assignments { // data that came for a stopped copy is put in place too
			key := a.Placement.Key()
			if dir := h.dirs[key]; a.Placement.Stopped && a.Data.Origin == DataMoved && (dir == nil || dir.id != a.Data.ID) {
				d.open(s, h, key, a.Data)
			}
		}
		for key, x := range h.procs {
			if !x.gone && len(x.spec.Volumes) > 0 {
				d.run(s, h, key, x)
				if other, twice := runs[key]; twice && !x.spec.BeginsEmpty() {
					s.mistake("%s runs on %s and %s, with one data", key, other, name)
				}
				runs[key] = name
			}
		}
	}
	for _, name := range s.names {
		if h := s.hosts[name]; !h.dead && !h.deaf {
			d.pull(s, h)
		}
	}
}

// run starts a copy with its assigned data, and has it write a little.
func (d *dataWatch) run(s *sim, h *simHost, key CopyKey, x *proc) {
	if x.tainted && x.spec.BeginsEmpty() {
		return // with old assignments it works on old data, while another copy may have started empty
	}
	if !x.opened {
		x.opened = true
		d.open(s, h, key, x.data)
	}
	h.dirs[key].written++
	d.truth[key] = h.dirs[key].written
}

// open prepares the directory of a starting copy, as a host does.
func (d *dataWatch) open(s *sim, h *simHost, key CopyKey, data Data) {
	dir := h.dirs[key]
	switch {
	case dir != nil && dir.id == data.ID:
	case data.Origin == DataFound && dir != nil:
		dir.id = data.ID
		d.truth[key] = dir.written // it had no volume before
	case data.Origin == DataMoved:
		in := h.incoming[data.ID]
		if in == nil || !in.Done {
			s.mistake("%s starts on %s, and its data has not arrived", key, h.name)
			in = &simIncoming{}
		}
		dir = &simDir{id: data.ID, written: in.written}
		d.moved++
	default:
		if d.known[opened{key, data}] {
			s.mistake("%s begins empty on %s a second time", key, h.name)
		}
		if dir = (&simDir{id: data.ID}); data.Origin == DataEmpty {
			d.emptied++
		}
		d.truth[key] = 0
	}
	d.known[opened{key, data}], h.dirs[key] = true, dir
	if dir.written != d.truth[key] {
		s.mistake("%s starts on %s with %d of %d that it wrote", key, h.name, dir.written, d.truth[key])
	}
}

// pull copies assigned data to a host, as long as the source answers.
func (d *dataWatch) pull(s *sim, h *simHost) {
	for _, x := range h.seen.Transfers {
		from := s.hosts[x.From]
		if x.To != h.name || from == nil || from.dead || from.deaf {
			continue
		}
		key, in := CopyKey{App: x.App, N: x.N}, h.incoming[x.ID]
		if in == nil {
			in = &simIncoming{}
			h.incoming[x.ID] = in
		}
		in.written = d.found(s, from, key).written
		if in.Synced, in.Done = true, x.Final; x.Final {
			if p := from.procs[key]; p != nil && !p.gone {
				s.mistake("the data of %s is called complete while it runs on %s", key, x.From)
			}
		}
	}
}

// found returns the directory of a copy on its home. A copy that started before its app had a
// volume keeps its existing data.
func (d *dataWatch) found(s *sim, h *simHost, key CopyKey) *simDir {
	dir := h.dirs[key]
	if dir == nil {
		dir = &simDir{}
		h.dirs[key] = dir
	}
	if home, ok := s.App(key.App).DataLocation(key.N); ok && home.Host == h.name && dir.id != home.Data.ID && home.Data.Origin == DataFound {
		dir.id = home.Data.ID
		d.known[opened{key, home.Data}], d.truth[key] = true, dir.written
	}
	return dir
}

// transfers returns a host's report of its incoming data.
func (h *simHost) transfers() map[uint64]TransferObs {
	out := map[uint64]TransferObs{}
	for id, in := range h.incoming {
		out[id] = in.TransferObs
	}
	return out
}

// checkHomes: copies are placed where their data is.
func (d *dataWatch) check(s *sim) {
	for _, a := range s.State.Apps() {
		for _, p := range s.State.PlacementsOf(a.Spec.Name) {
			h, ok := a.DataLocation(p.N)
			if a.KeepsData() && !p.Surge && (!ok || h.Host != p.Host) {
				s.mistake("%s is placed on %s, and its data is on %q", p.Key(), p.Host, h.Host)
			}
		}
	}
}
