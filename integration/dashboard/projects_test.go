package dashboard

import (
	"fmt"
	"testing"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

func TestDashboardShowsProjectsAndRoles(t *testing.T) {
	t.Parallel()
	s := newSimulation(t, 3, 6)
	for i, set := range []string{"wiki", "shop", "", "wiki", "shop", "<b>x"} {
		s.apps[i].Set = set
	}
	s.apps[1].Service = &topology.ServiceStatus{Selected: []string{"primary", "replica"}}
	for n, role := range []string{"replica", "primary", "replica"} {
		s.apps[1].Copies[n].Selected = []string{role}
	}
	b := newBrowser(t)
	b.open(startUI(t, at(s.socket)).url)
	b.await("#apps", "Project shop", "primary: app-1/1, replica: 2 copies")
	got := eval[[]string](b,
		`[...document.querySelectorAll('#apps tbody')].map((group) => [...group.querySelectorAll('th')].map((th) => th.innerText.trim()).join(' '))`)
	if want := "[No project app-2 Project <b>x app-5 Project shop app-1 app-4 Project wiki app-0 app-3]"; fmt.Sprint(got) != want {
		t.Errorf("the groups are %q, want %s", got, want)
	}
}
