package names

import (
	"fmt"
	"testing"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

func routed(a *intent.App) {
	a.Routes = []intent.Route{{Name: "app.example.com", Port: "http", TLS: intent.TLSOff}}
}

func running(r Reported, version string) Reported {
	r.Version = func(topology.CopyKey) string { return version }
	return r
}

func TestBackendIsListedWithTheAppVersionThatItActuallyRuns(t *testing.T) {
	m := newMesh(t)
	m.declare("web", routed, "h1", "h2")
	m.declare("plain", nil, "h1", "h2")
	reports := m.reports("h1", "h2")
	own := reports["h1"]
	reports["h1"], reports["h2"] = running(own, "old"), running(reports["h2"], "old")
	before := Build(m.state, reports, Table{})
	reports["h2"] = running(reports["h2"], "new")
	journal := NewJournal("j", before)
	at := journal.Cursor()
	journal.Set(Build(m.state, reports, before))
	after := before.Apply(journal.ChangesFor(ChangesRequest{At: at, Patch: true}))
	for name, c := range map[string]struct {
		table     Table
		own       Reported
		app, want string
	}{
		"the placements have another version": {before, reports["h1"], "web", "[old old]"},
		"only the version has changed":        {after, reports["h1"], "web", "[old new]"},
		"the own copy is ahead of the table":  {before, running(own, "new"), "web", "[new old]"},
		"the agent has just started":          {before, own, "web", "[old old]"},
		"a new leader has no reports":         {Build(m.state, nil, after), reports["h1"], "web", "[old new]"},
		"the app has no route":                {after, reports["h1"], "plain", "[ ]"},
	} {
		s, _ := c.table.View(observer("h1", c.own)).Service(c.app)
		var got []string
		for _, b := range s.Ports[0].Backends {
			got = append(got, b.Version)
		}
		if fmt.Sprint(got) != c.want {
			t.Errorf("%s: got %v, want %s", name, got, c.want)
		}
	}
}

func TestHostsCompareVersionsOnlyIfEveryVoterTakesTheReport(t *testing.T) {
	for level, want := range map[uint]bool{state.BatchLevel: false, state.Level: true} {
		m := newMeshAt(t, level)
		m.declare("web", routed, "h1", "h2")
		first, _ := m.state.App("web")
		first.Rollout.Outcome = topology.OutcomeDone
		m.apply(state.Command{SetRollout: &state.SetRollout{App: "web", Rollout: first.Rollout}})
		m.declare("web", func(a *intent.App) { routed(a); a.Count, a.Run.Command = new(2), []string{"v2"} })
		if got := Build(m.state, nil, Table{}).Apps["web"].Trial.Compares; got != want {
			t.Errorf("at level %d, hosts compare versions: %t", level, got)
		}
	}
}
