package planner

import (
	"errors"
	"strings"
	"testing"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

const workerRemedy = "lacks place.workers = true"

var enrolWorker = Command{EnrolHost: &EnrolHost{Name: "w1", ID: "id-w1", Worker: true}}

func newSecretWorld(t *testing.T, level uint) *homeWorld {
	w := newHomeWorld(t)
	w.Must(Command{SetLevel: &RaiseFeatureLevel{Level: level}})
	w.Must(Command{PutSecret: new(NewPutSecret(w.State, "pw", SecretValue{Version: 1, ID: "id", Key: "key", Sealed: []byte("sealed")}))})
	return w
}

// addWorker adds the worker w1, which is the only host in the zone "edge".
func (w *homeWorld) addWorker() *homeWorld {
	w.Must(enrolWorker)
	w.obs.Hosts["w1"] = HostObs{Alive: true, Reported: true, HostFacts: w.obs.Hosts["box1"].HostFacts}
	w.observe("w1", func(o *HostObs) { o.Labels = map[string]string{LabelWorker: "true", "zone": "edge"} })
	return w
}

func (w *homeWorld) putAndSettle(apps ...intent.App) {
	w.T.Helper()
	w.Put(apps...)
	w.settle()
}

func (w *homeWorld) wantWorkerSecrets(want int) {
	w.T.Helper()
	if got := AssignedSecrets(w.State, "w1"); len(got) != want {
		w.T.Errorf("the worker gets the secrets %v, want %d", got, want)
	}
}

func withPassword(a *intent.App)   { a.Secrets = map[string]intent.Secret{"pw": {Version: 1}} }
func atTheEdge(a *intent.App)      { a.Place.Require = []string{"zone == 'edge'"} }
func prefersTheEdge(a *intent.App) { a.Place.Prefer = []string{"zone == 'edge'"} }
func allowsWorkers(a *intent.App)  { a.Place.Workers = true }

func TestWorkerGetsSecretsAndVolumesOnlyOfAppsThatAllowIt(t *testing.T) {
	for name, has := range map[string]func(*intent.App){"secret": withPassword, "volume": withData("")} {
		t.Run(name, func(t *testing.T) {
			w := newSecretWorld(t, Level).addWorker()
			w.putAndSettle(NewApp("silent", 1, has, atTheEdge), NewApp("all", 1, has, asPerHost), NewApp("db", 1, has, prefersTheEdge))
			w.wantHosts("silent", "")
			w.wantWhy("silent", workerRemedy)
			w.wantHosts("all", "box1 box2 box3")
			expectText(t, w.statusOf("all").Why, workerRemedy)
			expectText(t, WhyCopyCannotMoveTo(w.State, w.obs, db0, "w1"), workerRemedy)
			expectText(t, WhyCopyCannotMoveTo(w.State, w.obs, CopyKey{App: "silent"}, "w1"), workerRemedy)
			if got := w.State.AssignmentsOf("w1"); len(got.Assignments)+len(got.Secrets) > 0 {
				t.Errorf("the worker gets %+v", got)
			}

			w.putAndSettle(NewApp("plain", 1, atTheEdge), NewApp("silent", 1, has, atTheEdge, allowsWorkers), NewApp("named", 1, has, onHost("w1")),
				NewApp("required", 1, has, func(a *intent.App) { a.Place.Require = []string{"worker == 'true'"} }))
			for _, app := range []string{"plain", "silent", "named", "required"} {
				w.wantHosts(app, "w1")
				if got := w.statusOf(app).ExposedTo; got != "" {
					t.Errorf("%s counts as exposed to %s", app, got)
				}
			}
		})
	}
}

func TestWorkerGetsNoDataOfAGroupUnlessItsOwnersAllowIt(t *testing.T) {
	w := newSecretWorld(t, Level).addWorker()
	holder := func(a *intent.App) { a.Place.Holders = []string{"w1"} }
	web := NewApp("web", 1, with("db"), allowsWorkers, prefersTheEdge, holder)
	w.putAndSettle(NewApp("db", 1, withMirror("", 1)), web)
	if got := w.State.AssignmentsOf("w1"); w.hostOf("db") == "" || len(got.Assignments)+len(got.Mirrors) > 0 {
		t.Errorf("db is on %q, and the worker gets %+v", w.hostOf("db"), got)
	}
	restore := MoveCopy{App: "db", Host: "w1", Source: Source{Target: "vault", Snapshot: "ab"}}
	if _, err := ResolveRecoveryRequest(w.State, w.obs, restore); err == nil || !strings.Contains(err.Error(), workerRemedy) {
		t.Errorf("a restore to the worker: %v", err)
	}

	w.putAndSettle(NewApp("db", 1, withMirror("", 1), holder))
	if got := w.holders(); len(got) != 1 || got[0] != "w1" {
		t.Errorf("the holders are %q, want the one that db names", got)
	}
}

func TestAppOnAWorkerThatGainsASecretLeavesWithoutIt(t *testing.T) {
	for name, tc := range map[string]struct {
		shape func(*intent.App)
		stays bool
	}{
		"replicated":    {prefersTheEdge, false},
		"per host":      {asPerHost, false},
		"no other host": {atTheEdge, true},
	} {
		t.Run(name, func(t *testing.T) {
			w := newSecretWorld(t, Level).addWorker()
			w.putAndSettle(NewApp("web", 1, tc.shape))
			expectText(t, w.hostsOf("web"), "w1")
			w.Put(NewApp("web", 1, tc.shape, withPassword))
			for range 20 {
				w.round()
				w.wantWorkerSecrets(0)
			}
			if got := w.hostsOf("web"); got == "" || strings.Contains(got, "w1") != tc.stays {
				t.Errorf("web is on %q", got)
			}
		})
	}
}

func TestOneOffOnAWorkerGetsNoSecretThatItsAppGains(t *testing.T) {
	w := newSecretWorld(t, Level).addWorker()
	w.putAndSettle(NewApp("web", 1, atTheEdge))
	w.Must(Command{BeginOneOff: &OneOff{App: "web", Host: "w1"}})
	w.Put(NewApp("web", 1, atTheEdge, withPassword))
	w.wantWorkerSecrets(0)
	w.Put(NewApp("web", 1, atTheEdge, withPassword, allowsWorkers))
	w.wantWorkerSecrets(1)
}

func TestFirstVolumeIsRefusedWhileACopyIsOnAWorkerThatTheAppDoesNotAllow(t *testing.T) {
	w := newSecretWorld(t, Level).addWorker()
	w.putAndSettle(NewApp("web", 1, prefersTheEdge))
	for name, tc := range map[string]struct {
		place   intent.Place
		refused bool
	}{
		"silent":       {intent.Place{}, true},
		"forbids":      {intent.Place{Require: []string{"worker != 'true'"}}, true},
		"another host": {intent.Place{Host: "box1"}, true},
		"allows":       {intent.Place{Workers: true}, false},
		"requires":     {intent.Place{Require: []string{"worker == 'true' && zone == 'edge'"}}, false},
	} {
		app := NewApp("web", 1, withData(""), func(a *intent.App) { a.Place = tc.place })
		if why := CheckDependencies(w.State, PutIntents{Intents: intent.Intents{Apps: []intent.App{app}}}); (why != nil) != tc.refused {
			t.Errorf("%s: %v", name, why)
		}
	}
}

func TestStoredAppKeepsItsWorkersUntilItsPlaceBlockDecides(t *testing.T) {
	w := newSecretWorld(t, MinLevel).addWorker()
	stored := func(more ...func(*intent.App)) intent.App {
		return NewApp("web", 1, append(more, withPassword, atTheEdge)...)
	}
	w.putAndSettle(stored(), NewApp("plain", 1, atTheEdge))
	saved, before := w.State.ToRestoreCommand(), w.State.PlacementsOf("web")[0]
	keeps := func(when string) {
		t.Helper()
		if w.settle(); w.hostsOf("web") != "w1" || w.statusOf("web").ExposedTo != "w1" || w.statusOf("plain").ExposedTo != "" {
			t.Errorf("%s: web is on %q, and exposed to %q", when, w.hostsOf("web"), w.statusOf("web").ExposedTo)
		}
	}
	keeps("before the level rises")
	restore := Command{Restore: new(saved.WithoutObsoletePlacements(w.State, w.obs))}
	if err := ThisRelease().CheckCommand(restore, MinLevel); err != nil {
		t.Errorf("a restore before the level rises: %v", err)
	}

	w.Must(Command{SetLevel: &RaiseFeatureLevel{Level: WriterLevel}})
	if keeps("after the level has risen"); w.State.PlacementsOf("web")[0].Generation != before.Generation {
		t.Error("the upgrade has restarted web")
	}
	w.Put(stored(func(a *intent.App) { a.Run.Env = map[string]string{"V": "2"} }))
	if keeps("after an update"); w.State.PlacementsOf("web")[0].Version == before.Version {
		t.Error("the update has not reached the worker")
	}
	w.Must(Command{DeleteApp: &DeleteApp{Name: "web"}})
	w.settle()
	w.Must(Command{Restore: new(saved.WithoutObsoletePlacements(w.State, w.obs))})
	keeps("after a restore")

	if w.putAndSettle(stored(allowsWorkers)); w.statusOf("web").ExposedTo != "" {
		t.Error("the remedy has not ended the notice")
	}
	w.putAndSettle(stored(), NewApp("plain", 1, atTheEdge, withPassword))
	for _, app := range []string{"web", "plain"} {
		expectText(t, RuleAgainstWorker(w.State, app, "w1"), workerRemedy)
	}
}

func TestStoredAppGetsNoWorkerThatJoinsAMeshWithoutWorkers(t *testing.T) {
	w := newSecretWorld(t, MinLevel)
	w.putAndSettle(NewApp("log", 1, withPassword, asPerHost))
	if !w.needsWriterLevel(enrolWorker) {
		t.Error("the first worker may join before the level rises")
	}
	w.Must(Command{SetLevel: &RaiseFeatureLevel{Level: WriterLevel}})
	w.addWorker().settle()
	w.wantHosts("log", "box1 box2 box3")
}

func TestApplyThatWouldExposeOneMoreAppRaisesTheLevelFirst(t *testing.T) {
	w := newSecretWorld(t, MinLevel).addWorker()
	w.putAndSettle(NewApp("web", 1, withPassword), NewApp("plain", 1))
	for name, tc := range map[string]struct {
		app  intent.App
		want bool
	}{
		"a stored app":   {NewApp("web", 2, withPassword), false},
		"a plain app":    {NewApp("new", 1), false},
		"an allowed app": {NewApp("new", 1, withPassword, allowsWorkers), false},
		"a new app":      {NewApp("new", 1, withData("")), true},
		"a first secret": {NewApp("plain", 1, withPassword), true},
	} {
		if got := w.needsWriterLevel(Command{PutIntents: &PutIntents{Intents: intent.Intents{Apps: []intent.App{tc.app}}}}); got != tc.want {
			t.Errorf("%s: needs the level: %t", name, got)
		}
	}
}

func (w *homeWorld) needsWriterLevel(c Command) bool {
	_, needs := errors.AsType[*FeatureTooNewError](ThisRelease().CheckCommand(w.State.FillInComputedFields(c), MinLevel))
	return needs
}
