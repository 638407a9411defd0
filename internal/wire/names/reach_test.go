package names

import (
	"fmt"
	"net/netip"
	"testing"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

func TestUnreadyCopiesServeOnlyWithoutAReadyOne(t *testing.T) {
	m := newMesh(t)
	m.declare("web", func(a *intent.App) { statetest.OwnNetwork(a); a.Service = "web" }, "h1", "h2")
	network := Build(m.state, nil, Table{}).Network
	for ready, want := range map[string]string{"": "h1 h2 up=false", "h1": "h1 up=true", "h2": "h2 up=true"} {
		reports := m.reports("h1", "h2")
		for host, r := range reports {
			for key, l := range r.Ready {
				l.Own, l.Unready = network.Hosts[host].Gateway().Next(), host != ready
				r.Ready[key] = l
			}
		}
		table, o := Build(m.state, reports, Table{}), LocalHostState{Name: "h1", Reported: reports["h1"], Down: func(string) bool { return false }}
		s, _ := table.View(o).Service("web")
		got := ""
		for _, b := range s.Ports[0].Backends {
			got += b.Host + " "
		}
		if got += fmt.Sprint("up=", table.IsAppAvailable("web", o, true)); got != want || len(s.Own) != 2 {
			t.Errorf("ready on %q: %s with the addresses %v, want %s", ready, got, s.Own, want)
		}
		for _, c := range table.Apps["web"].Copies { // hosts of earlier releases read only these fields
			if c.Ready != (c.Host == ready) || c.Addr != (netip.Addr{}) {
				t.Errorf("ready on %q: %+v", ready, c)
			}
		}
	}
}

func TestAppInheritsTheDependenciesOfAppsInItsNetworkNamespace(t *testing.T) {
	m := newMesh(t)
	m.declare("db", nil)
	m.declare("vpn", statetest.OwnNetwork)
	m.declare("side", func(a *intent.App) {
		statetest.OwnNetwork(a)
		a.Run.Network, a.Ports, a.After = "app:vpn", nil, []string{"db"}
	})
	if got := Build(m.state, nil, Table{}).Apps["vpn"].Refers; fmt.Sprint(got) != "[db]" {
		t.Errorf("vpn refers to %v", got)
	}
}
