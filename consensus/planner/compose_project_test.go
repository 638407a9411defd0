package planner

import (
	"slices"
	"testing"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

// putProject declares apps as the services of a project.
func (w *homeWorld) putProject(set string, apps ...intent.App) {
	w.T.Helper()
	for i := range apps {
		apps[i].Service = apps[i].Name
	}
	c := put(apps...)
	c.PutIntents.Set = set
	w.Must(c)
	w.settle()
}

// reportPaths lets a host that allows all paths report on some, in their order.
func (w *homeWorld) reportPaths(host string, found ...HostPath) {
	found = slices.Clone(found)
	for i := range found {
		found[i].Readable, found[i].Writable = true, true
	}
	w.observe(host, func(o *HostObs) {
		o.CanUser, o.Paths = true, &HostPathsObs{Allowed: HostPaths{"/"}, Found: found}
	})
}

func TestDataOfAProjectPrefersOneHost(t *testing.T) {
	w, data := newHomeWorld(t), withData(intent.OnLossWait)
	w.putProject("shop", NewApp("cache", 1, data), NewApp("db", 1, data), NewApp("front", 3), NewApp("proxy", 1, with("web")), NewApp("web", 1, data))
	for _, app := range []string{"cache", "db", "proxy", "web"} {
		w.wantHosts(app, "box1")
	}
	w.wantHosts("front", "box1 box2 box3")

	w.putProject("shop", NewApp("later", 1, data), NewApp("large", 1, data, takesCPU(3)), NewApp("larger", 1, data, takesCPU(4)))
	w.wantHosts("later", "box1")
	w.wantHosts("large", "box1")
	w.wantHosts("larger", "box2") // it is only a preference

	w = newHomeWorld(t, NewApp("a", 1, data), NewApp("b", 1, data))
	w.wantHosts("b", "box2") // apps of no project spread
	w.putProject("old", NewApp("a", 1, data), NewApp("b", 1, data))
	w.wantHosts("b", "box2") // nothing moves

	w.putProject("wiki", NewApp("first", 1, data), NewApp("pinned", 1, data, func(a *intent.App) { a.Place.Host = "box2" }))
	w.wantHosts("first", "box2")
}

// The service with data waits for a job, while another member has given their group its host.
func TestProjectAppsWithDataShareAHostEvenWhileOneAwaitsAJob(t *testing.T) {
	w, data := newHomeWorld(t), withData(intent.OnLossWait)
	setup := NewApp("setup", 1, func(a *intent.App) { a.Once = true })
	w.putProject("erp", setup, NewApp("assets", 1, with("backend")),
		NewApp("backend", 1, data, func(a *intent.App) { a.After = []string{"setup"} }), NewApp("db", 1, data))
	w.wantHosts("assets", "box1")
	w.wantHosts("db", "box1")
}

func TestEvacuationKeepsAProjectTogether(t *testing.T) {
	w, data := newHomeWorld(t), withData(intent.OnLossWait)
	w.putProject("shop", NewApp("cache", 1, data), NewApp("db", 1, data), NewApp("proxy", 1, with("web")), NewApp("web", 1, data))
	w.Must(Command{SetDrain: &SetDrain{Host: "box1", Drain: DrainDraining}})
	moves, stay := Evacuation(w.State, w.obs, "box1")
	if len(moves) != 3 || len(stay) > 0 || slices.ContainsFunc(moves, func(m MoveCopy) bool { return m.Host != "box2" }) {
		t.Errorf("moves %+v, and %+v stay", moves, stay)
	}
}

func TestCopyIsPlacedOnAHostThatHasItsDevice(t *testing.T) {
	const device = "/dev/ttyUSB1"
	w, data := newHomeWorld(t), withData(intent.OnLossWait)
	w.reportPaths("box1", HostPath{Path: device, Missing: true})
	w.reportPaths("box2")
	w.reportPaths("box3", HostPath{Path: device, Missing: true})
	radio := NewApp("radio", 1, data, OwnNetwork, func(a *intent.App) { a.Run.Devices = []string{device + ":/dev/ttyUSB0"} })
	w.putProject("home", radio)
	w.wantHosts("radio", "")
	w.wantWhy("radio", "2 without the device /dev/ttyUSB1 (connect it, or load its module); 1 yet to report on /dev/ttyUSB1")

	w.reportPaths("box3", HostPath{Path: device})
	w.putProject("home", NewApp("broker", 1, data), radio)
	w.wantHosts("radio", "box3")
	w.wantHosts("broker", "box3")

	before := w.State
	w.reportPaths("box3", HostPath{Path: device, Missing: true})
	w.reportPaths("box1", HostPath{Path: device})
	if w.settle(); w.State != before {
		t.Error("a running copy was changed when its device was unplugged")
	}
}

func TestUnplacedAppListsAllHostPathsThatItsMountsLack(t *testing.T) {
	w := newHomeWorld(t)
	for _, host := range []string{"box1", "box2", "box3"} {
		w.reportPaths(host, HostPath{Path: "/srv/a", Missing: true}, HostPath{Path: "/srv/b", Missing: true})
	}
	w.putProject("shop", NewApp("web", 1, func(a *intent.App) {
		a.Mounts = map[string]intent.Mount{"/a": {Host: "/srv/a"}, "/b": {Host: "/srv/b"}}
	}))
	w.wantWhy("web", "without /srv/a, /srv/b (they do not exist on box1; create them)")
}

func TestComposeServicePrefersAHostWhoseBindMountHasFiles(t *testing.T) {
	const photos = "/srv/photos"
	mounts := func(a *intent.App) { a.Mounts = map[string]intent.Mount{"/photos": {Host: photos, ReadOnly: true}} }
	w := newHomeWorld(t)
	for _, host := range []string{"box1", "box2", "box3"} {
		w.reportPaths(host, HostPath{Path: photos, Empty: host != "box3"})
	}
	data := withData(intent.OnLossWait)
	w.putProject("album", NewApp("db", 1, data), NewApp("index", 1, data, mounts), NewApp("viewer", 2, mounts), NewApp("a", 1, with("b")), NewApp("b", 1, mounts))
	for _, app := range []string{"db", "index", "a", "b"} {
		w.wantHosts(app, "box3")
	}
	w.wantHosts("viewer", "box3 box3")
	view := newMeshView(w.State, w.obs)
	if host := view.hostWithAllCopies(view.app("viewer")); host != "" {
		t.Errorf("a rebalance would take a copy from %s to an empty directory", host)
	}
	w.Put(NewApp("plain", 3, mounts))
	w.settle()
	w.wantHosts("plain", "box1 box2 box3")
}
