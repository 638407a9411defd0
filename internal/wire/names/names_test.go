package names

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

func addrOf(host string) netip.Addr { return netip.AddrFrom4([4]byte{10, 0, 0, host[1] - '0'}) }

func key(app string, n int) topology.CopyKey { return topology.CopyKey{App: app, N: n} }

// mesh is a state with the hosts h1 to h3.
type mesh struct {
	t     testing.TB
	state *state.State
}

func newMesh(t testing.TB) *mesh { return newMeshAt(t, state.Level) }

func newMeshAt(t testing.TB, level uint) *mesh {
	m := &mesh{t, state.New()}
	m.apply(state.Command{Found: &state.InitializeMesh{MeshID: "id", Name: "main"}})
	m.apply(state.Command{SetLevel: &state.RaiseFeatureLevel{Level: level}})
	for _, h := range []string{"h1", "h2", "h3"} {
		m.apply(state.Command{EnrolHost: &state.EnrolHost{Name: h, ID: h}})
	}
	return m
}

func (m *mesh) apply(c state.Command) {
	m.t.Helper()
	next, res := m.state.Apply(m.state.Revision()+1, c)
	if res.Err != nil {
		m.t.Fatal(res.Err)
	}
	m.state = next
}

// declare declares an app with the port http, and places copy n on hosts[n].
func (m *mesh) declare(name string, change func(*intent.App), hosts ...string) {
	m.t.Helper()
	app := intent.App{Name: name, Count: new(len(hosts)), Run: intent.Run{Command: []string{name}}, Ports: map[string]intent.Port{"http": {}}}
	if change != nil {
		change(&app)
	}
	m.apply(state.Command{PutIntents: &state.PutIntents{Intents: intent.Intents{Apps: []intent.App{app}}.Normalize()}})
	var put []state.Placement
	for n, h := range hosts {
		put = append(put, state.Placement{App: name, N: n, Host: h, Version: app.Version()})
	}
	if len(put) > 0 {
		m.apply(state.Command{Place: &state.UpdatePlacements{Put: put}})
	}
}

// reports has each host report all its copies as ready, at port 20000 plus the copy's number.
func (m *mesh) reports(hosts ...string) map[string]Reported {
	out := map[string]Reported{}
	for _, h := range hosts {
		var ready []Ready
		for _, p := range m.state.PlacementsOn(h) {
			ready = append(ready, Ready{p.Key(), Listening{Ports: map[string]int{"http": 20000 + p.N}}})
		}
		out[h] = IndexReadyCopies(addrOf(h), ready)
	}
	return out
}

func observer(name string, own Reported, down ...string) LocalHostState {
	own.Addr = addrOf(name)
	return LocalHostState{Name: name, Reported: own, Down: func(h string) bool { return slices.Contains(down, h) }}
}

func backends(v View, app string) string {
	s, _ := v.Service(app)
	p, _ := s.Port("http")
	var out []netip.AddrPort
	for _, b := range p.Backends {
		out = append(out, b.Addr)
	}
	return fmt.Sprint(out)
}

func TestHostOverridesServiceTableWithLocalState(t *testing.T) {
	m := newMesh(t)
	m.declare("web", nil, "h1", "h2", "h3")
	reports := m.reports("h1", "h2", "h3")
	table := Build(m.state, reports, Table{})
	unaware := Build(m.state, m.reports("h2", "h3"), Table{})
	confined := maps.Clone(reports)
	confined["h1"] = IndexReadyCopies(addrOf("h1"), []Ready{{key("web", 0), Listening{
		Ports: map[string]int{"http": 20000}, Loopback: map[string]netip.Addr{"http": netip.MustParseAddr("127.0.0.1")},
	}}})
	for name, c := range map[string]struct {
		table Table
		from  LocalHostState
		want  string
	}{
		"all are ready":                    {table, observer("h1", reports["h1"]), "[10.0.0.1:20000 10.0.0.2:20001 10.0.0.3:20002]"},
		"the own copy has ended":           {table, observer("h1", Reported{}), "[10.0.0.2:20001 10.0.0.3:20002]"},
		"the own copy has become ready":    {unaware, observer("h1", reports["h1"]), "[10.0.0.1:20000 10.0.0.2:20001 10.0.0.3:20002]"},
		"a host is down":                   {table, observer("h1", reports["h1"], "h2"), "[10.0.0.1:20000 10.0.0.3:20002]"},
		"the host is cut off":              {table, observer("h1", reports["h1"], "h2", "h3"), "[10.0.0.1:20000]"},
		"no copy is left":                  {table, observer("h1", Reported{}, "h2", "h3"), "[10.0.0.2:20001 10.0.0.3:20002]"},
		"loopback, on the copy's own host": {Build(m.state, confined, Table{}), observer("h1", confined["h1"]), "[127.0.0.1:20000 10.0.0.2:20001 10.0.0.3:20002]"},
		"loopback, on another host":        {Build(m.state, confined, Table{}), observer("h2", reports["h2"]), "[10.0.0.2:20001 10.0.0.3:20002]"},
	} {
		if got := backends(c.table.View(c.from), "web"); got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}

func TestHostUsesBackendsOfItsOwnIPFamily(t *testing.T) {
	m := newMesh(t)
	m.declare("web", nil, "h1", "h2")
	reports := m.reports("h1", "h2")
	own := Reported{Addr: netip.MustParseAddr("fd00::1"), Ready: reports["h1"].Ready}
	v := Build(m.state, reports, Table{}).View(LocalHostState{Name: "h1", Reported: own, Down: func(string) bool { return false }})
	if got := backends(v, "web"); got != "[[fd00::1]:20000]" || v.Foreign != "h2" || !m.state.Services().Range6().Contains(v.Services[0].Addr) {
		t.Errorf("got %s of %+v", got, v)
	}
}

func TestServiceTableKeepsBackendsAcrossAnElection(t *testing.T) {
	m := newMesh(t)
	m.declare("db", nil, "h2")
	m.declare("shop", func(a *intent.App) { a.After = []string{"db"} })
	from := observer("h1", Reported{})
	before := Build(m.state, m.reports("h2"), Table{})
	if !before.IsAppAvailable("db", from, true) || before.IsAppAvailable("db", from, false) ||
		before.IsAppAvailable("db", observer("h1", Reported{}, "h2"), true) {
		t.Error("db is up only by a current table, and while its host is")
	}
	silent := Build(m.state, nil, before)
	if got := backends(silent.View(from), "db"); got != "[10.0.0.2:20000]" || silent.IsAppAvailable("db", from, true) {
		t.Errorf("before h2 has reported to the new leader: %s, up %v", got, silent.IsAppAvailable("db", from, true))
	}
	if got := backends(Build(m.state, map[string]Reported{"h2": {}}, silent).View(from), "db"); got != "[]" {
		t.Errorf("after h2 has reported no ready copy: %s", got)
	}
}

func TestServiceBackendsExcludeStoppedLeavingAndStandbyCopies(t *testing.T) {
	m := newMesh(t)
	m.declare("web", func(a *intent.App) { a.Update.Strategy = intent.StrategyBlueGreen }, "h1", "h2", "h3")
	web, _ := m.state.App("web")
	m.apply(state.Command{Place: &state.UpdatePlacements{Put: []state.Placement{
		{App: "web", N: 2, Host: "h3", Version: web.Version, Leaving: "drain"},
		{App: "web", N: 3, Host: "h1", Version: web.Version, Surge: true},
	}}})
	m.apply(state.Command{SetRunning: &state.SetRunning{App: "web", N: new(1), Stopped: true}})
	reports := m.reports("h1", "h2", "h3")
	if got := backends(Build(m.state, reports, Table{}).View(observer("h1", reports["h1"])), "web"); got != "[10.0.0.1:20000]" {
		t.Errorf("without the stopped, the leaving and the standby copy: %s", got)
	}
}

func TestADeletedAppKeepsItsAddressWhileAnotherRefersToIt(t *testing.T) {
	m := newMesh(t)
	m.declare("db", nil)
	m.declare("old", nil)
	m.declare("shop", func(a *intent.App) { a.Ports, a.Run.Env = nil, map[string]string{"DB": "${app.db.http}"} })
	m.apply(state.Command{DeleteApp: &state.DeleteApp{Name: "db"}})
	m.apply(state.Command{DeleteApp: &state.DeleteApp{Name: "old"}})
	if apps := Build(m.state, nil, Table{}).Apps; len(apps) != 1 || apps["db"].Slot != 1 {
		t.Errorf("got %+v", apps)
	}
}

func TestBackendSubsetsOfAllHostsCoverEveryCopyOfALargeApp(t *testing.T) {
	app := App{Slot: 1, Ports: []topology.ServicePort{{Name: "http", Number: 80}}}
	for n := range 2 * MaxBackends {
		app.Copies = append(app.Copies, Copy{N: n, Host: "h9", Ready: true, Addr: addrOf("h9"), Listening: Listening{Ports: map[string]int{"http": 1000 + n}}})
	}
	table, used := Table{Range: netip.MustParsePrefix("198.19.0.0/17"), Apps: map[string]App{"web": app}}, map[int]bool{}
	for i := range 50 {
		list := table.View(observer(fmt.Sprint("h1-", i), Reported{})).Services[0].Ports[0].Backends
		if len(list) != MaxBackends {
			t.Fatalf("%d backends", len(list))
		}
		for _, b := range list {
			used[b.N] = true
		}
	}
	if len(used) != len(app.Copies) {
		t.Errorf("50 hosts use %d of %d copies", len(used), len(app.Copies))
	}
}

// One update gives a host the leader's table, after any missed changes and any change of leader.
func TestServiceTableUpdatesConverge(t *testing.T) {
	entry := rapid.Custom(func(r *rapid.T) App {
		return App{Slot: rapid.IntRange(1, 2).Draw(r, "slot"), Copies: []Copy{{Host: "h1", Ready: rapid.Bool().Draw(r, "ready")}}}
	})
	tables := rapid.Custom(func(r *rapid.T) Table {
		return Table{
			Range: netip.MustParsePrefix(rapid.SampledFrom([]string{"198.19.0.0/17", "10.1.0.0/16"}).Draw(r, "range")),
			Apps:  rapid.MapOf(rapid.SampledFrom([]string{"a", "b", "c"}), entry).Draw(r, "apps"),
		}
	})
	rapid.Check(t, func(r *rapid.T) {
		journal, terms := NewJournal("0", Table{}), 0
		var have Table
		var at Cursor
		r.Repeat(map[string]func(*rapid.T){
			"change": func(r *rapid.T) { journal.Set(tables.Draw(r, "table")) },
			"elect": func(r *rapid.T) {
				terms++
				journal = NewJournal(fmt.Sprint(terms), tables.Draw(r, "table"))
			},
			"read": func(r *rapid.T) {
				var u Update
				data, _ := json.Marshal(journal.Since(at))
				if err := json.Unmarshal(data, &u); err != nil {
					r.Fatal(err)
				}
				have, at = have.Apply(u), u.Cursor
				if want := journal.table; have.Range != want.Range || !maps.EqualFunc(have.Apps, want.Apps, App.equal) || journal.Set(have) {
					r.Fatalf("got %+v, want %+v", have, want)
				}
				if again := journal.Since(at); again.Whole || len(again.Apps)+len(again.Removed) > 0 {
					r.Fatalf("an update without a change: %+v", again)
				}
			},
		})
	})
}

func TestServiceTableJournalForgetsRemovedApps(t *testing.T) {
	journal := NewJournal("j", Table{})
	first := journal.Cursor()
	for i := range 2 * maxRemoved {
		journal.Set(Table{Apps: map[string]App{fmt.Sprint(i): {}}})
	}
	if u := journal.Since(first); !u.Whole || len(u.Apps) != 1 || len(journal.changedAt) > maxRemoved+1 {
		t.Errorf("whole %v, %d apps, %d remembered", u.Whole, len(u.Apps), len(journal.changedAt))
	}
}

// BenchmarkOneChange is the work of the leader and of one host when one copy becomes ready.
func BenchmarkOneChange(b *testing.B) {
	for _, apps := range []int{100, 1000} {
		b.Run(fmt.Sprintf("%d apps of 10 copies", apps), func(b *testing.B) {
			m := newMesh(b)
			for i := range apps {
				m.declare(fmt.Sprint("app", i), nil, slices.Repeat([]string{"h2", "h3"}, 5)...)
			}
			reports := m.reports("h2", "h3")
			journal := NewJournal("j", Build(m.state, reports, Table{}))
			have, at := journal.table, journal.Cursor()
			for i := 0; b.Loop(); i++ {
				reports["h2"].Ready[key("app0", 0)] = Listening{Ports: map[string]int{"http": 1 + i%2}}
				journal.Set(Build(m.state, reports, journal.table))
				u := journal.Since(at)
				have, at = have.Apply(u), u.Cursor
				have.View(observer("h1", Reported{}))
			}
		})
	}
}

func TestChangedScrapePathUpdatesTheServiceTable(t *testing.T) {
	m := newMesh(t)
	m.declare("web", nil, "h1")
	journal := NewJournal("j", Build(m.state, m.reports("h1"), Table{}))
	before := journal.Cursor()
	m.declare("web", func(a *intent.App) { a.Ports["http"] = intent.Port{Scrape: "/metrics"} }, "h1")
	journal.Set(Build(m.state, m.reports("h1"), Table{}))
	if web := journal.Since(before).Apps["web"]; web.Scrape["http"] != "/metrics" {
		t.Errorf("the update has %+v", web)
	}
}
