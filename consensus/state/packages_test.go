package state_test

import (
	"slices"
	"testing"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

func TestPackagesKeptOnlyForRollbackAreListed(t *testing.T) {
	w := newWorld(t)
	w.Enrol("h1")
	versions := map[string]string{}
	release := func(id string, proved bool) {
		w.Put(NewApp("shop", 1, func(a *intent.App) {
			a.Run = intent.Run{Image: "shop:1", Digest: digestOf(id), Layers: map[string][]string{"amd64": {digestOf("0"), digestOf("a" + id)}}}
		}))
		app := w.App("shop")
		if versions[id] = app.Version; proved {
			w.Must(Command{SetRollout: &SetRollout{App: "shop", Rollout: Rollout{Version: app.Version, Started: app.Rollout.Started, Outcome: OutcomeDone}}})
		}
	}
	expect := func(obs Observations, previous string, ids ...string) {
		t.Helper()
		var got, want []string
		for _, id := range ids {
			want = append(want, digestOf(id), digestOf("a"+id))
		}
		for _, p := range RollbackOnlyPackages(w.State, obs) {
			if got = append(got, p.Digest); p.Previous != (p.Digest == digestOf(previous) || p.Digest == digestOf("a"+previous)) {
				t.Errorf("%+v; the previous version is %s", p, previous)
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("%v; want %v", got, want)
		}
	}
	for _, id := range []string{"4", "3", "2", "1"} {
		release(id, true)
	}
	expect(Observations{}, "2", "4", "3", "2") // without the layer that all share
	release("5", false)
	expect(Observations{}, "1", "4", "3", "2") // the rollout would go back to 1
	running := Observations{Hosts: map[string]HostObs{"h1": {Copies: map[CopyKey]CopyObs{{App: "shop"}: {CopyFacts: CopyFacts{Version: versions["3"]}}}}}}
	expect(running, "1", "4", "2")
	w.Must(Command{Place: &UpdatePlacements{Put: []Placement{{App: "shop", Host: "h1", Version: versions["2"]}}}})
	w.Must(Command{NameImage: &NamedImage{Name: "old:1", Digest: digestOf("4"), Layers: map[string][]string{"amd64": {digestOf("a4")}}}})
	expect(Observations{}, "1", "3")
}
