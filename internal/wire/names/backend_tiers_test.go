package names

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/wire/reach"
)

func TestHostSendsOnlyToCopiesThatItReaches(t *testing.T) {
	m := newMesh(t)
	m.declare("web", nil, "h1", "h2", "h3")
	m.declare("far", nil, "h2", "h3")
	reports := m.reports("h1", "h2", "h3")
	table := Build(m.state, reports, Table{})

	type (
		paths   = map[reach.Path]reach.PathState
		cordons = map[string]topology.Cordon
	)
	const first, second = "10.0.0.2:20000", "10.0.0.3:20001"
	h2, h3 := reach.Path{Host: "h2"}, reach.Path{Host: "h3"}
	for name, c := range map[string]struct {
		app       string
		paths     paths
		cordons   cordons
		want      string
		unreached bool
	}{
		"one miss":                    {app: "far", paths: paths{h2: reach.PathDoubted}, want: first + " " + second},
		"a silent host":               {app: "far", paths: paths{h2: reach.PathSilent}, want: second},
		"a silent port":               {app: "far", paths: paths{{Host: "h2", Port: netip.MustParseAddrPort(first)}: reach.PathSilent}, want: second},
		"only the link is silent":     {app: "far", paths: paths{{Host: "h2", Link: true}: reach.PathSilent}, want: first + " " + second},
		"large packets get lost":      {app: "far", paths: paths{h2: reach.PathSmallOnly}, want: second},
		"a path that returns":         {app: "far", paths: paths{h2: reach.PathReturning}, want: second},
		"it is the only one":          {app: "far", paths: paths{h2: reach.PathReturning, h3: reach.PathSilent}, want: first},
		"all are silent":              {app: "far", paths: paths{h2: reach.PathSilent, h3: reach.PathSilent}, want: first + " " + second, unreached: true},
		"a cordon":                    {app: "far", cordons: cordons{"h3": topology.CordonDisk}, want: first},
		"only a cordoned one answers": {app: "far", paths: paths{h2: reach.PathSilent}, cordons: cordons{"h3": topology.CordonDisk}, want: second},
		"the own disk is broken":      {app: "web", cordons: cordons{"h1": topology.CordonDisk}, want: "10.0.0.2:20001 10.0.0.3:20002"},
		"most copies are cordoned": {
			app: "web", cordons: cordons{"h2": topology.CordonDisk, "h3": topology.CordonDisk},
			want: "10.0.0.1:20000 10.0.0.2:20001 10.0.0.3:20002",
		},
		"others cannot reach it": {app: "web", cordons: cordons{"h1": topology.CordonUnreachable}, want: "10.0.0.1:20000 10.0.0.2:20001 10.0.0.3:20002"},
	} {
		o := observer("h1", reports["h1"])
		o.Paths, o.Cordons = c.paths, c.cordons
		view := table.View(o)
		if got := backends(view, c.app); got != "["+c.want+"]" || (len(view.Unreached()) > 0) != c.unreached {
			t.Errorf("%s: got %s, want %s; unreached: %v", name, got, c.want, view.Unreached())
		}
	}
}

func TestSuspectBackendServesOnlyAsLastResort(t *testing.T) {
	m := newMesh(t)
	m.declare("web", nil, "h2", "h3")
	reports := m.reports("h2", "h3")
	reports["h2"] = IndexReadyCopies(addrOf("h2"), []Ready{{key("web", 0), Listening{Ports: map[string]int{"http": 20000}, Doubtful: true}}})
	table := Build(m.state, reports, Table{})

	if got := backends(table.View(observer("h1", Reported{})), "web"); got != "[10.0.0.3:20001]" {
		t.Errorf("beside a sound copy: %s", got)
	}
	if got := backends(table.View(observer("h1", Reported{}, "h3")), "web"); got != "[10.0.0.2:20000]" {
		t.Errorf("alone: %s", got)
	}
}

func TestCordonedCopyServesBeforeOneThatIsAboutToStop(t *testing.T) {
	o, addr := observer("h1", Reported{}), netip.MustParseAddrPort("10.0.0.2:80")
	o.Cordons = map[string]topology.Cordon{"h2": topology.CordonReturning}
	if o.rankBackend(Copy{Host: "h2"}, addr, false) >= o.rankBackend(Copy{Host: "h3", Withdrawn: true}, addr, false) {
		t.Error("the withdrawn copy gets the traffic")
	}
	if got := o.rankBackend(Copy{Host: "h2"}, addr, true); got != inService {
		t.Errorf("a selected copy has the standing %d, and would lose its connections", got)
	}
}

func TestCordonedBackendTakesOverflowTraffic(t *testing.T) {
	m := newMesh(t)
	m.declare("web", nil, "h2", "h3")
	o := observer("h1", Reported{})
	o.Cordons = map[string]topology.Cordon{"h3": topology.CordonDiskFull}
	for busy, want := range map[bool]string{false: "[10.0.0.2:20000]", true: "[10.0.0.2:20000 10.0.0.3:20001]"} {
		reports := m.reports("h2", "h3")
		reports["h2"] = IndexReadyCopies(addrOf("h2"), []Ready{{key("web", 0), Listening{Ports: map[string]int{"http": 20000}, Busy: busy}}})
		view := Build(m.state, reports, Table{}).View(o)
		if port := view.Services[0].Ports[0]; backends(view, "web") != want || len(port.Backends)+len(port.Spares) != 2 {
			t.Errorf("busy: %v: %+v", busy, port)
		}
	}
}

func TestCordonForADiskLetsItsCopiesServeReads(t *testing.T) {
	m := newMesh(t)
	m.declare("web", nil, "h1", "h2", "h3")
	table, o := Build(m.state, m.reports("h1", "h2", "h3"), Table{}), observer("h9", Reported{})
	for cause, want := range map[topology.Cordon]int{
		topology.CordonDisk: 1, topology.CordonDiskFull: 1, topology.CordonReturning: 1,
		topology.CordonRule: 0, topology.CordonUnreachable: 0, "a later cause": 0,
	} {
		o.Cordons, o.Paths = map[string]topology.Cordon{"h3": cause}, nil
		if port := table.View(o).Services[0].Ports[0]; len(port.Spares) != 1 || !slices.Equal(port.Readers, port.Spares[:want]) {
			t.Errorf("%s: %+v", cause, port)
		}
		o.Paths = map[reach.Path]reach.PathState{{Host: "h3"}: reach.PathFlapping}
		if port := table.View(o).Services[0].Ports[0]; len(port.Readers) > 0 {
			t.Errorf("%s, on an unsteady path: %+v", cause, port)
		}
	}
}

func TestCordonedHostsKeepTheirTrafficIfTheyRunMostCopies(t *testing.T) {
	m := newMesh(t)
	m.declare("web", nil, "h1", "h2", "h3")
	table, o := Build(m.state, m.reports("h1", "h2", "h3"), Table{}), observer("h9", Reported{})
	before := table.View(o)

	o.Cordons = map[string]topology.Cordon{"h3": topology.CordonDiskFull}
	if view := table.View(o); len(view.Services[0].Ports[0].Backends) != 2 ||
		!slices.Equal(view.NewlyDiverted(before), []string{"web"}) || view.NewlyDiverted(view) != nil {
		t.Errorf("a cordon alone: %+v", view.Services[0].Ports[0])
	}
	before, o.Paths = table.View(o), map[reach.Path]reach.PathState{{Host: "h2"}: reach.PathSilent}
	if view := table.View(o); len(view.Services[0].Ports[0].Backends) != 1 || view.NewlyDiverted(before) == nil {
		t.Errorf("a cordon beside a copy out of reach: %+v", view.Services[0].Ports[0])
	}
	o.Paths, o.Cordons["h2"] = nil, topology.CordonDiskFull
	if port := table.View(o).Services[0].Ports[0]; len(port.Backends) != 3 {
		t.Errorf("two cordons: %+v", port)
	}
}

func TestUnsteadyPathDoesNotCountAsACordon(t *testing.T) {
	m := newMesh(t)
	m.declare("web", nil, "h1", "h2", "h3")
	m.declare("wide", nil, "h1", "h2", "h3", "h3", "h3")
	table, o := Build(m.state, m.reports("h1", "h2", "h3"), Table{}), observer("h9", Reported{})
	hostsOf := func(app string) (hosts []string) {
		s, _ := table.View(o).Service(app)
		for _, b := range s.Ports[0].Backends {
			hosts = append(hosts, b.Host)
		}
		return hosts
	}

	o.Cordons = map[string]topology.Cordon{"h3": topology.CordonDisk}
	for _, state := range []reach.PathState{reach.PathSilent, reach.PathReturning, reach.PathFlapping} {
		o.Paths = map[reach.Path]reach.PathState{{Host: "h2"}: state}
		if got := hostsOf("web"); !slices.Equal(got, []string{"h1"}) {
			t.Errorf("a %s path beside a cordon of one copy: the traffic goes to %v", state, got)
		}
		if got := hostsOf("wide"); !slices.Equal(got, []string{"h1", "h3", "h3", "h3"}) {
			t.Errorf("a %s path beside a cordon of most copies: the traffic goes to %v", state, got)
		}
	}
}

// Two overloaded copies lose more requests than a third one that does not answer.
func TestSuspectBackendKeepsTrafficIfOthersAreBusy(t *testing.T) {
	m := newMesh(t)
	m.declare("web", nil, "h2", "h3")
	for busy, want := range map[bool]string{false: "[10.0.0.2:20000]", true: "[10.0.0.2:20000 10.0.0.3:20001]"} {
		reports := m.reports("h2", "h3")
		reports["h2"] = IndexReadyCopies(addrOf("h2"), []Ready{{key("web", 0), Listening{Ports: map[string]int{"http": 20000}, Busy: busy}}})
		reports["h3"] = IndexReadyCopies(addrOf("h3"), []Ready{{key("web", 1), Listening{Ports: map[string]int{"http": 20001}, Doubtful: true}}})
		if got := backends(Build(m.state, reports, Table{}).View(observer("h1", Reported{})), "web"); got != want {
			t.Errorf("busy: %v: the backends are %s", busy, got)
		}
	}
}
