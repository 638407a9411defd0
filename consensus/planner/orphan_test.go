package planner

import (
	"strings"
	"testing"
	"time"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

// takenAway is a mesh of h1 and h2 whose app web was placed on h1, deleted, and
// declared anew for h2, before h1 has reported on any of it.
func takenAway(t *testing.T, change ...func(*intent.App)) (*World, Observations) {
	t.Helper()
	w, obs := NewWorld(t), Observations{Settled: true, Hosts: map[string]HostObs{}, Timers: DefaultTimers()}
	w.Enrol("h1", "h2")
	for _, h := range []string{"h1", "h2"} {
		obs.Hosts[h] = HostObs{
			Alive: true, Reported: true,
			HostFacts: HostFacts{SliceIndex: w.State.AssignmentsOf(h).Index, CPU: 4, Memory: 8 << 30, PortMin: 20000, PortMax: 20100, Labels: map[string]string{"host": h}, Kernel: "boot-" + h},
		}
	}
	w.Put(NewApp("web", 1, func(a *intent.App) { a.Place.Require = []string{"host == 'h1'"} }))
	w.Must(Decide(w.State, obs).Commands[0])
	if p := w.State.PlacementsOn("h1"); len(p) != 1 {
		t.Fatalf("placed: %+v", w.State.Placements())
	}
	w.Must(Command{DeleteApp: &DeleteApp{Name: "web"}})
	w.Put(NewApp("web", 1, append(change, func(a *intent.App) { a.Place.Require = []string{"host == 'h2'"} })...))
	return w, obs
}

// says sets a host's report on its current assignments, with the given copies.
func says(w *World, obs Observations, host string, copies map[CopyKey]CopyObs) {
	o := obs.Hosts[host]
	o.SliceIndex, o.Copies = w.State.AssignmentsOf(host).Index, copies
	obs.Hosts[host] = o
}

func waits(t *testing.T, w *World, obs Observations, what string) {
	t.Helper()
	if d := Decide(w.State, obs); len(d.Commands) > 0 || len(d.Unplaced) != 1 || !strings.Contains(d.Unplaced[0].Reason, "waiting for h1 to stop") {
		t.Fatalf("%s: %+v", what, d)
	}
}

func begins(t *testing.T, w *World, obs Observations, what string) {
	t.Helper()
	d := Decide(w.State, obs)
	for _, c := range d.Commands {
		w.Must(c)
	}
	if p := w.State.PlacementsOn("h2"); len(p) != 1 {
		t.Fatalf("%s: %+v", what, d)
	}
}

// An assigned copy may be running until its host reports otherwise. Earlier reports do not
// count.
func TestUnassignedCopyCountsAsRunningUntilItsHostReportsItGone(t *testing.T) {
	w, obs := takenAway(t)
	waits(t, w, obs, "nothing is reported yet")
	running := map[CopyKey]CopyObs{{App: "web", N: 0}: {CopyFacts: CopyFacts{Version: "v", Generation: 4, State: CopyStopping}}}
	says(w, obs, "h1", running)
	waits(t, w, obs, "it still stops")
	says(w, obs, "h1", nil)
	begins(t, w, obs, "h1 says that it is gone")
	if left := w.State.Orphans(); len(left) != 0 {
		t.Errorf("remembered for ever: %+v", left)
	}
}

func TestLeftoverProcessOnALostHostBlocksAStartOnlyWithPolicyKeep(t *testing.T) {
	lose := func(obs Observations) {
		o := obs.Hosts["h1"]
		o.Alive, o.DownFor, o.ReportAge = false, time.Minute, time.Minute
		obs.Hosts["h1"] = o
		obs.Hosts["h3"] = obs.Hosts["h2"]
	}
	w, obs := takenAway(t)
	w.Enrol("h3")
	lose(obs)
	begins(t, w, obs, "it is replaced, as any copy of a lost host")

	w, obs = takenAway(t, func(a *intent.App) { a.Disconnect.Policy = intent.DisconnectKeep })
	w.Enrol("h3")
	lose(obs)
	waits(t, w, obs, "disconnect = keep")
	w.Must(Command{RemoveHost: &RemoveHost{Name: "h1", ID: "id-h1"}})
	begins(t, w, obs, "the host was removed")
}

// An app that becomes a singleton waits for orphans without a lease. A copy that ran under a
// lease is tracked by that lease.
func TestNewSingletonWaitsUntilOldUnleasedProcessesAreGone(t *testing.T) {
	w, obs := takenAway(t, func(a *intent.App) { a.Count, a.Singleton = nil, true })
	waits(t, w, obs, "nothing is reported yet")
	says(w, obs, "h1", nil)
	begins(t, w, obs, "h1 says that it is gone")
	w.Must(Command{DeleteApp: &DeleteApp{Name: "web"}})
	if left := w.State.Orphans(); len(left) != 0 {
		t.Errorf("its lease remembers it, and so does %+v", left)
	}
}

// A host that gets the copy again has one process of it.
func TestCopyMayBePlacedOnTheHostThatStillRunsItsOldProcess(t *testing.T) {
	w, obs := takenAway(t)
	w.Put(NewApp("web", 1))
	begun := Decide(w.State, obs)
	if len(begun.Commands) != 1 || begun.Commands[0].Place == nil || begun.Commands[0].Place.Put[0].Host != "h1" {
		t.Fatalf("only h1 will do: %+v", begun)
	}
	w.Must(begun.Commands[0])
	if left := w.State.Orphans(); len(left) != 0 {
		t.Errorf("%+v", left)
	}
}

// A report made before the host received the order to stop a copy does not prove that the copy
// is gone.
func TestStaleReportDoesNotConfirmAStop(t *testing.T) {
	w, obs := takenAway(t)
	says(w, obs, "h1", nil)
	begins(t, w, obs, "h1 says that it is gone")
	told := w.State.AssignmentsOf("h2").Index
	w.Put(NewApp("web", 1, func(a *intent.App) { // at once, and h2 cannot run it
		a.Place.Require, a.Run.User = []string{"host != 'x'"}, "nobody"
	}))
	o := obs.Hosts["h1"]
	o.CanUser = true
	obs.Hosts["h1"] = o
	for range 3 {
		for _, c := range Decide(w.State, obs).Commands {
			w.Must(c)
		}
	}
	p := w.State.PlacementsOf("web")
	if len(p) != 1 || p[0].Host != "h2" || p[0].Leaving == "" {
		t.Fatalf("h2 may begin what it was told at %d: %+v", told, p)
	}
	says(w, obs, "h2", nil)
	for _, c := range Decide(w.State, obs).Commands {
		w.Must(c)
	}
	if p := w.State.PlacementsOf("web"); len(p) != 1 || p[0].Host != "h1" {
		t.Errorf("%+v", p)
	}
}

// A host counts as drained only after it has reported on all its assignments.
func TestHostCountsAsDrainedOnlyAfterReportingThatItRunsNothing(t *testing.T) {
	w, obs := takenAway(t)
	w.Must(Command{SetDrain: &SetDrain{Host: "h1", Drain: DrainDraining}})
	for _, c := range Decide(w.State, obs).Commands {
		if c.SetDrain != nil {
			t.Fatalf("%+v", c.SetDrain)
		}
	}
	says(w, obs, "h1", nil)
	for _, c := range Decide(w.State, obs).Commands {
		w.Must(c)
	}
	if h, _ := w.State.Host("h1"); h.Drain != DrainDrained {
		t.Errorf("%+v", h)
	}
}

// A possible orphan keeps its ports and memory until the host reports its end. Only the same
// copy may reuse them earlier.
func TestOrphanedProcessKeepsItsPortsAndMemoryReservedUntilItEnds(t *testing.T) {
	static := func(a *intent.App) { a.Ports = map[string]intent.Port{"http": {Static: 8080}} }
	big := func(a *intent.App) { a.Resources.Memory = 5 << 30 }
	dynamic := func(a *intent.App) { a.Ports = map[string]intent.Port{"http": {}} }
	for name, tc := range map[string]struct {
		takes func(*intent.App)
		why   string // why a new copy waits until the host reports; empty: it has other ports
	}{
		"static port":  {static, "with port 8080 until old/0 has ended there"},
		"memory":       {big, "without enough memory (needs 5GiB, 3GiB free)"},
		"dynamic port": {dynamic, ""},
	} {
		t.Run(name, func(t *testing.T) {
			on := func(a *intent.App) { a.Place.Require = []string{"host == 'h1'"} }
			w, obs := takenAway(t)
			w.Must(Command{DeleteApp: &DeleteApp{Name: "web"}})
			says(w, obs, "h1", nil)
			w.Must(Decide(w.State, obs).Commands[0]) // this decision cleans up
			o := obs.Hosts["h1"]
			o.PortMax = o.PortMin + 1 // two dynamic ports
			obs.Hosts["h1"] = o
			w.Put(NewApp("old", 1, tc.takes, on))
			w.Must(Decide(w.State, obs).Commands[0])
			had := w.State.PlacementsOn("h1")[0]
			w.Must(Command{DeleteApp: &DeleteApp{Name: "old"}})
			w.Put(NewApp("new", 1, tc.takes, on))
			d := Decide(w.State, obs)
			switch {
			case tc.why == "" && (len(d.Commands) != 1 || d.Commands[0].Place == nil || d.Commands[0].Place.Put[0].Ports["http"] == had.Ports["http"]):
				t.Fatalf("beside %+v: %+v", had, d)
			case tc.why == "":
				return
			case len(d.Commands) > 0 || len(d.Unplaced) != 1 || !strings.Contains(d.Unplaced[0].Reason, tc.why):
				t.Fatalf("while old/0 may run: %+v", d)
			}
			w.Put(NewApp("old", 1, tc.takes, on))
			if d := Decide(w.State, obs); len(d.Commands) != 1 || d.Commands[0].Place.Put[0].App != "old" {
				t.Fatalf("it comes back: %+v", d)
			}
			w.Must(Command{DeleteApp: &DeleteApp{Name: "old"}})
			says(w, obs, "h1", nil) // an up-to-date report with neither copy
			if d := Decide(w.State, obs); len(d.Commands) == 0 || d.Commands[0].Place == nil || d.Commands[0].Place.Put[0].App != "new" {
				t.Fatalf("once it has ended: %+v", d)
			}
		})
	}
}
