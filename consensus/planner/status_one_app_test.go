package planner

import (
	"fmt"
	"maps"
	"reflect"
	"testing"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

// compareStatusEvery is the number of seconds after which the simulations call oneAppStatusDiffers again.
const compareStatusEvery = 23

// observationsOf returns obs with only the copies of the related apps, as the leader observes them.
func observationsOf(related *RelatedApps, obs Observations) Observations {
	obs.Hosts = maps.Clone(obs.Hosts)
	for name, h := range obs.Hosts {
		h.Copies, h.Files = maps.Clone(h.Copies), maps.Clone(h.Files)
		maps.DeleteFunc(h.Copies, func(key CopyKey, _ CopyObs) bool { return !related.Has(key.App) })
		maps.DeleteFunc(h.Files, func(key CopyKey, _ bool) bool { return !related.Has(key.App) })
		obs.Hosts[name] = h
	}
	return obs
}

// oneAppStatusDiffers describes an app whose own status is not its entry in the status of all apps, or returns "".
func oneAppStatusDiffers(s *State, obs Observations) string {
	for _, want := range Status(s, obs) {
		related := FindRelatedApps(s, want.App)
		if got, ok := related.Status(observationsOf(related, obs)); ok && !reflect.DeepEqual(got, []AppStatus{want}) {
			return fmt.Sprintf("the status of %s alone differs:\n%+v\nwant\n%+v", want.App, got, want)
		}
	}
	return ""
}

func TestStatusOfOneAppAllocatesTheSameAmongFewAndManyApps(t *testing.T) {
	allocations := func(apps int) float64 {
		s, obs := bigMesh(t, 60, apps, 1)
		obs = observationsOf(FindRelatedApps(s, "app-007"), obs)
		return testing.AllocsPerRun(5, func() {
			if list, ok := FindRelatedApps(s, "app-007").Status(obs); !ok || len(list) != 1 || list[0].Ready != 1 {
				t.Fatalf("among %d apps: %+v, %t", apps, list, ok)
			}
		})
	}
	if few, many := allocations(20), allocations(400); many > 1.1*few {
		t.Errorf("%.0f allocations among 20 apps, and %.0f among 400", few, many)
	}
}

func TestStatusOfOneAppNeedsTheWholeMeshIfOtherAppsDecideIt(t *testing.T) {
	w := NewWorld(t)
	w.Enrol("h1")
	obs := Observations{Settled: true, Hosts: map[string]HostObs{
		"h1": {Alive: true, Reported: true, HostFacts: HostFacts{SliceIndex: UpToDate, CPU: 3}},
	}}
	cores := func(n float64) func(*intent.App) { return func(a *intent.App) { a.Resources.CPU = n } }
	settle := func() {
		for range 10 {
			for _, c := range Decide(w.State, obs).Commands {
				w.Must(c)
			}
			well(w.State, obs)
		}
	}
	want := func(app string, alone bool) {
		t.Helper()
		if _, ok := FindRelatedApps(w.State, app).Status(obs); ok != alone {
			t.Errorf("the status of %s alone is valid: %t, want %t", app, ok, alone)
		}
		if why := oneAppStatusDiffers(w.State, obs); why != "" {
			t.Error(why)
		}
	}

	w.Put(NewApp("big", 1, cores(2)), NewApp("small", 1, cores(1)))
	settle()
	want("small", true)
	want("undeclared", true)

	// Each of these would fit if the other apps were not there.
	w.Put(NewApp("late", 1, cores(1)))
	want("late", false)
	w.Put(NewApp("small", 1, cores(2)))
	want("small", false)
	settle()
	want("small", false)
	want("big", true)

	w.Put(NewApp("shy", 1, func(a *intent.App) { a.Place.Avoid = []string{"big"} }))
	if related := FindRelatedApps(w.State, "big"); !related.Has("shy") || related.Has("small") {
		t.Errorf("related to big: %v", related.names)
	}
}
