package names

import (
	"maps"
	"slices"
	"testing"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
)

func TestMembersOfAClusteredAppKeepTheirAddresses(t *testing.T) {
	m := newMesh(t)
	peers := func(a *intent.App) { a.Ports["http"] = intent.Port{Peers: true} }
	m.declare("db", peers, "h1", "h2", "h3")
	m.declare("db-x", nil, "h1")
	reports := m.reports("h1", "h3")
	reports["h2"] = IndexReadyCopies(addrOf("h2"), []Ready{{key("db", 1), Listening{Ports: map[string]int{"http": 20001}, Unready: true}}})
	view := func() View { return Build(m.state, reports, Table{}).View(observer("h1", reports["h1"])) }
	for service, want := range map[string]string{"db": "[10.0.0.1:20000 10.0.0.3:20002]", "db.0": "[10.0.0.1:20000]", "db.1": "[10.0.0.2:20001]"} {
		if got := backends(view(), service); got != want {
			t.Errorf("%s leads to %s, want %s", service, got, want)
		}
	}
	before := maps.Collect(view().Peers("db"))
	m.apply(state.Command{DeleteApp: &state.DeleteApp{Name: "db"}})
	if left := maps.Collect(view().Peers("db")); len(left) != 0 {
		t.Errorf("a deleted app has the peers %v", left)
	}
	m.declare("db", peers, "h3", "h1", "h2")
	if now := maps.Collect(view().Peers("db")); len(now) != 3 || !maps.Equal(now, before) {
		t.Errorf("the addresses were %v, and are %v", before, now)
	}
}

func TestRolePortDropsBackendsOnUnreachableHosts(t *testing.T) {
	m := newMesh(t)
	m.declare("db", func(a *intent.App) { a.Checks = []intent.Check{{Type: intent.CheckHTTP, Selects: "http"}} }, "h1", "h2")
	for name, c := range map[string]struct {
		selected, silent, down []string
		want                   string
	}{
		"both report":              {selected: []string{"h1", "h2"}, want: "[10.0.0.1:20000 10.0.0.2:20001]"},
		"silent beside a new one":  {selected: []string{"h1", "h2"}, silent: []string{"h1"}, want: "[10.0.0.2:20001]"},
		"silent with no successor": {selected: []string{"h1"}, silent: []string{"h1"}, want: "[10.0.0.1:20000]"},
		"down with no successor":   {selected: []string{"h1"}, down: []string{"h1"}, want: "[]"},
	} {
		reports := m.reports(c.selected...)
		table := Build(m.state, reports, Table{})
		table.DropStaleRoleClaims(func(host string) bool { return slices.Contains(c.silent, host) })
		if got := backends(table.View(observer("h3", Reported{}, c.down...)), "db"); got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
		if len(reports["h1"].Ready[key("db", 0)].Ports) != 1 {
			t.Errorf("%s: the report was modified", name)
		}
	}
}
