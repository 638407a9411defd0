package rights

import (
	"slices"
	"testing"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

func TestSetsForANameShowOnlyAppsThatTheTokenCovers(t *testing.T) {
	w := latestWorld(t)
	putSet(w, "web", statetest.NewApp("api", 1), statetest.NewApp("hidden", 1), statetest.NewApp("web", 1))
	putSet(w, "other", statetest.NewApp("blog", 1))
	caller := asOperator(w, "ann", topology.Rights{Apps: []string{"api", "blog", "web"}})

	all := []string{"api", "blog", "web"}
	for name, want := range map[string][]string{"web": {"api", "web"}, "blog": {"blog"}, "hidden": all, "undeclared": all, "": all} {
		var got []string
		for _, a := range caller.VisibleSetsForName(w.State, name).Apps {
			got = append(got, a.App)
		}
		if !slices.Equal(got, want) {
			t.Errorf("name %q: %q, want %q", name, got, want)
		}
	}
}
