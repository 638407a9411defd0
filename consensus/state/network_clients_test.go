package state_test

import (
	"reflect"
	"slices"
	"testing"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

// siteAt returns a mesh of one host at a level, with a copy of siteApp.
func siteAt(t *testing.T, level uint) *statetest.World {
	w := statetest.NewWorld(t)
	w.Must(state.Command{SetLevel: &state.RaiseFeatureLevel{Level: level}})
	w.Enrol("h1")
	w.Put(siteApp())
	w.Must(state.Command{Place: &state.UpdatePlacements{Put: []state.Placement{
		{App: "site", Host: "h1", Version: w.App("site").Version, Ports: map[string]int{"http": 20000}},
	}}})
	return w
}

func siteApp(change ...func(*intent.App)) intent.App {
	return statetest.NewApp("site", 1, append([]func(*intent.App){func(a *intent.App) {
		a.Ports = map[string]intent.Port{"http": {}}
		a.Routes = []intent.Route{{Name: "www.main.internal"}, {Name: "site.example.com"}}
	}}, change...)...)
}

// expectRestricted checks whether h1 must restrict the port and the private name of siteApp.
func expectRestricted(t *testing.T, when string, w *statetest.World, port, name bool) {
	t.Helper()
	assigned := w.State.AssignmentsOf("h1")
	if got := assigned.Assignments[0].PortClients["http"] != nil; got != port {
		t.Errorf("%s: the port is restricted: %t", when, got)
	}
	for _, r := range assigned.Ingress.Routes {
		if got := r.Clients != ""; got != (name && r.Private()) || got != (r.GuardedPort == "http") {
			t.Errorf("%s: route %+v", when, r)
		}
	}
}

func TestNewPortAndPrivateNameAdmitOnlyPrivateAddresses(t *testing.T) {
	w := siteAt(t, state.WriterLevel)
	expectRestricted(t, "new", w, true, true)

	before := w.State.AssignmentsOf("h1").Index
	w.Must(state.Command{SetNetwork: &state.SetNetwork{Settings: state.NetworkSettings{Private: "203.0.113.0/24,2001:db8::/32"}}})
	assigned := w.State.AssignmentsOf("h1")
	want := state.BuiltInPrivateRanges + " 203.0.113.0/24 2001:db8::/32"
	if assigned.Index == before || state.PrivateRangesWith(assigned.PrivateRanges) != want || assigned.Ingress.Routes[1].Clients != want {
		t.Errorf("after private_ranges: %+v", assigned)
	}
	for _, bad := range []string{"203.0.113.7", "203.0.113.0/24,", "private", "::ffff:10.0.0.0/104"} {
		w.Refuse(topology.RejectInvalid, state.Command{SetNetwork: &state.SetNetwork{Settings: state.NetworkSettings{Private: bad}}})
	}
}

func TestUpgradeKeepsPortsAndNamesOpenUntilTheirClientsAreDeclared(t *testing.T) {
	w := siteAt(t, state.MinLevel)
	want, generation := topology.KeptOpen{Ports: []string{"http"}, Routes: []string{"www.main.internal"}}, w.State.Placements()[0].Generation
	expectOpen := func(when string) {
		t.Helper()
		expectRestricted(t, when, w, false, false)
		if got := w.State.KeptOpenOf(w.App("site")); !reflect.DeepEqual(got, want) {
			t.Errorf("%s: kept open are %+v", when, got)
		}
	}
	expectOpen("before the rise")
	w.Must(state.Command{SetLevel: &state.RaiseFeatureLevel{Level: state.WriterLevel}})
	expectOpen("after the rise")
	w.Put(siteApp(func(a *intent.App) { a.Count = new(2) }))
	expectOpen("after an apply")

	privateName := func(a *intent.App) { a.Routes[0].Clients = intent.ClientsPrivate }
	w.Put(siteApp(privateName))
	expectRestricted(t, "with clients of the route", w, false, true)
	before := w.State.AssignmentsOf("h1").Index
	w.Put(siteApp(privateName, statetest.Declaring(map[string]intent.Port{"http": {Clients: intent.ClientsPrivate}})))
	expectRestricted(t, "with clients of the port", w, true, true)
	if w.State.AssignmentsOf("h1").Index == before || w.State.Placements()[0].Generation != generation || len(w.App("site").Versions) != 1 {
		t.Error("the host has not heard of the change, or the copy restarts")
	}
	w.Put(siteApp())
	expectRestricted(t, "with the first file again", w, true, true)
}

func TestUpgradeKeepsOpenOnlyWhatWasDeclared(t *testing.T) {
	w := siteAt(t, state.MinLevel)
	w.Must(state.Command{SetLevel: &state.RaiseFeatureLevel{Level: state.WriterLevel}})
	w.Put(siteApp(func(a *intent.App) {
		a.Routes[1].Clients = "10.1.0.0/24"
		a.Routes = append(a.Routes, intent.Route{Name: "new.main.internal"})
	}))
	if got := w.App("site").KeptOpen; got.Ports != nil || !slices.Equal(got.Routes, []string{"www.main.internal"}) {
		t.Errorf("kept open are %+v", got)
	}
}

func TestSnapshotOfAnEarlierLevelRestoresOpenPorts(t *testing.T) {
	saved := siteAt(t, state.MinLevel).State.ToRestoreCommand()
	for _, level := range []uint{state.MinLevel, state.WriterLevel} {
		w := siteAt(t, level)
		w.Must(state.Command{DeleteApp: &state.DeleteApp{Name: "site"}})
		cmd := state.Command{Restore: new(saved.WithoutObsoletePlacements(w.State, state.Observations{}))}
		if err := state.ThisRelease().CheckCommand(cmd, level); err != nil {
			t.Fatal(err)
		}
		w.Must(cmd)
		if got := w.State.KeptOpenOf(w.App("site")); len(got.Ports) != 1 || len(got.Routes) != 1 {
			t.Errorf("level %d: kept open are %+v", level, got)
		}
	}
}

// A host restarts a container whose settings differ in any way.
func TestHostsDoNotSeeWhetherTheHostNetworkIsWrittenOut(t *testing.T) {
	for _, level := range []uint{state.MinLevel, state.WriterLevel} {
		w := siteAt(t, level)
		app := siteApp(statetest.OwnNetwork, func(a *intent.App) { a.Run.Network = intent.NetworkHost })
		w.Must(w.State.FillInComputedFields(state.Command{PutIntents: &state.PutIntents{Intents: intent.Intents{Apps: []intent.App{app}}}}))
		w.Must(state.Command{Place: &state.UpdatePlacements{Put: []state.Placement{
			{App: "site", Host: "h1", Version: w.App("site").Version, Ports: map[string]int{"http": 20000}},
		}}})
		stored, assigned := w.App("site").Spec.Run.Network, w.State.AssignmentsOf("h1").Assignments[0].Spec.Run.Network
		if assigned != "" || (stored == intent.NetworkHost) != (level == state.WriterLevel) {
			t.Errorf("level %d: the mesh stores %q, and the host gets %q", level, stored, assigned)
		}
	}
}
