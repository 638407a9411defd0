package names

import (
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

func TestDrainingBackendIsTheLastResort(t *testing.T) {
	m := newMesh(t)
	m.declare("web", nil, "h1", "h2")
	reports := m.reports("h1", "h2")
	table := Build(m.state, reports, Table{})
	table.TakeOutOfRotation(CopiesOutOfRotation{key("web", 0): {}})
	for name, c := range map[string]struct {
		view View
		want string
	}{
		"its host":          {table.View(observer("h1", reports["h1"])), "[10.0.0.2:20001]"},
		"another host":      {table.View(observer("h3", Reported{})), "[10.0.0.2:20001]"},
		"the other is lost": {table.View(observer("h3", Reported{}, "h2")), "[10.0.0.1:20000]"},
		"a new leader":      {Build(m.state, nil, table).View(observer("h3", Reported{})), "[10.0.0.1:20000 10.0.0.2:20001]"},
	} {
		if got := backends(c.view, "web"); got != c.want {
			t.Errorf("%s: got %s; want %s", name, got, c.want)
		}
	}
}

func TestBackendReturnsIfItIsNotStoppedAfterDraining(t *testing.T) {
	m, web, begun := newMesh(t), key("web", 0), time.Unix(0, 0)
	m.declare("web", nil, "h1")
	p, _ := m.state.Placement(web)
	obs := state.Observations{Hosts: map[string]state.HostObs{"h1": {Copies: map[topology.CopyKey]state.CopyObs{web: {
		CopyFacts: state.CopyFacts{Generation: p.Generation},
	}}}}}
	w := CopiesOutOfRotation{}.Next([]topology.CopyKey{web}, m.state, obs, begun)
	m.declare("web", func(a *intent.App) { a.Run.Command = []string{"next"} }, "h1")
	p, _ = m.state.Placement(web)
	for _, after := range []time.Duration{time.Second, 2 * time.Second} {
		if w = w.Next(nil, m.state, obs, begun.Add(after)); w[web].credit != (StopDelayCredit{p.Generation, time.Second}) {
			t.Errorf("after %v: %+v", after, w)
		}
	}
	if w = w.Next(nil, m.state, obs, begun.Add(time.Second+withdrawalTimeout)); len(w) > 0 {
		t.Errorf("still withdrawn: %+v", w)
	}
}
