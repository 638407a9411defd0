package planner

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

func onPort5432(a *intent.App) { a.Ports = map[string]intent.Port{"pg": {Static: 5432}} }

func pinnedTo(host string) func(*intent.App) { return func(a *intent.App) { a.Place.Host = host } }

func needingGiB(n int) func(*intent.App) {
	return func(a *intent.App) { a.Resources.Memory = intent.Bytes(n) << 30 }
}

// completeMirrors has every holder report whole mirrors.
func (w *homeWorld) completeMirrors() {
	w.obs.Now = time.Unix(1_800_000_000, 0)
	for _, h := range w.State.Hosts() {
		mirrors := map[CopyKey]MirrorObs{}
		for _, o := range w.State.AssignmentsOf(h.Name).Mirrors {
			if o.Holder.Host == h.Name {
				mirrors[o.Copy] = MirrorObs{Copy: o.Copy, ID: o.Holder.ID, Taken: w.obs.Now.UnixMilli()}
			}
		}
		w.observe(h.Name, func(o *HostObs) { o.Mirrors = mirrors })
	}
}

// carryOut makes the request of a remedy's command with the leader's checks, and returns the copies that it is to start.
func (w *homeWorld) carryOut(r Remedy) (started []CopyKey, err error) {
	move := MoveCopy{App: r.Copy.App, N: r.Copy.N, Host: r.Host}
	switch r.Action {
	case RemedyUndrain:
		w.Must(Command{SetDrain: &SetDrain{Host: r.Host, Drain: DrainNone}})
		return nil, nil
	case RemedyMirror:
		return w.recoverFromMirrors(r)
	case RemedyBackup:
		move.Source = Source{Target: "vault", Snapshot: "ab"}
		move, err = ResolveRecoveryRequest(w.State, w.obs, move)
	case RemedyKept:
		move.Source = Source{Holder: Holder{Host: r.Kept.Host}, Kept: r.Kept.ID}
		move, err = ResolveRecoveryRequest(w.State, w.obs, move)
	default:
		move.Empty, move.Restore = r.Action != RemedyAwaitFiles, r.Action == RemedyAwaitFiles
		if why := WhyCopyCannotMoveTo(w.State, w.obs, r.Copy, r.Host); why != "" {
			err = fmt.Errorf("ruled out: %s", why)
		}
	}
	if err != nil {
		return nil, err
	}
	if refused := w.Apply(Command{MoveCopy: &move}).Err; refused != nil {
		return nil, refused
	}
	return []CopyKey{r.Copy}, nil
}

func (w *homeWorld) recoverFromMirrors(r Remedy) (started []CopyKey, _ error) {
	for _, a := range w.State.Apps() {
		_, mirrored := a.Spec.Mirror()
		for _, h := range a.Homes {
			key := CopyKey{App: a.Spec.Name, N: h.N}
			if key != r.Copy && (r.Project == "" || a.Set != r.Project || !mirrored || w.obs.Hosts[h.Host].Alive) {
				continue
			}
			move, err := ResolveRecoveryRequest(w.State, w.obs, MoveCopy{App: key.App, N: key.N, Host: r.Host})
			if err != nil {
				return nil, err
			}
			if refused := w.Apply(Command{MoveCopy: &move}).Err; refused != nil {
				return nil, refused
			}
			started = append(started, key)
		}
	}
	return started, nil
}

// settleTransfers is settle for hosts that complete every recovery at once.
func (w *homeWorld) settleTransfers() {
	for range 20 {
		w.settle()
		if len(w.State.Transfers()) == 0 {
			return
		}
		for _, x := range w.State.Transfers() {
			w.obs.Hosts[x.To].Transfers[x.ID] = TransferObs{Synced: true, Done: true}
		}
		for _, c := range Decide(w.State, w.obs).Commands {
			w.Must(c)
		}
	}
}

// drawLoss returns a mesh that has lost the home of db, and whose other hosts have drawn obstacles.
func drawLoss(t *testing.T, rnd *rand.Rand) *homeWorld {
	w := newSavedWorld(t, intent.Volume{})
	w.Must(Command{SetLevel: &RaiseFeatureLevel{Level: Level}})
	volume := []intent.Volume{{}, {Mirror: &intent.Mirror{}}, {Mirror: &intent.Mirror{}}, {Backup: &intent.Backup{To: "vault"}}}[rnd.IntN(4)]
	withVolume := func(a *intent.App) { a.Volumes = map[string]intent.Volume{"data": volume} }
	apps := []intent.App{NewApp("db", 1, withVolume, onPort5432, needingGiB(3))}
	put := PutIntents{}
	switch rnd.IntN(4) {
	case 0:
		apps = append(apps, NewApp("web", 1, needingGiB(3), func(a *intent.App) { a.Place.With = []string{"db"} }))
	case 1:
		apps = append(apps, NewApp("files", 1, withVolume, needingGiB(3), func(a *intent.App) { a.Place.Prefer = []string{`host.name == "box1"`} }))
		put.Set, apps[0].Service, apps[1].Service = "shop", "db", "files"
	case 2:
		apps[0].Count, apps[0].Singleton = nil, true
	}
	put.Intents = intent.Intents{Apps: apps}.Normalize()
	w.Must(Command{PutIntents: &put})
	w.settle()
	recordFiles(w.World, "db")
	w.completeMirrors()

	home := w.hostOf("db")
	for _, host := range slices.DeleteFunc([]string{"box1", "box2", "box3"}, func(name string) bool { return name == home }) {
		w.drawObstacle(rnd, host)
	}
	if rnd.IntN(3) == 0 {
		w.observe(w.other(home), func(o *HostObs) { o.Kept = []KeptData{{ID: RetainedDataID("old"), Copy: db0}} })
	}
	w.settle()
	if w.lose(home); rnd.IntN(3) == 0 {
		w.Must(Command{RemoveHost: &RemoveHost{Name: home, ID: "id-" + home}})
		delete(w.obs.Hosts, home)
	}
	w.obs.Freeze.All = rnd.IntN(5) == 0
	w.settle()
	return w
}

func (w *homeWorld) drawObstacle(rnd *rand.Rand, host string) {
	switch name := "on-" + host; rnd.IntN(8) {
	case 0:
		w.Put(NewApp(name, 1, pinnedTo(host), onPort5432))
	case 1, 2:
		w.Put(NewApp(name, 1, pinnedTo(host), needingGiB(4+2*rnd.IntN(2))))
	case 3:
		w.Put(NewApp(name, 1, pinnedTo(host), func(a *intent.App) { a.Place.Avoid = []string{"db"} }))
	case 4:
		w.Must(Command{SetDrain: &SetDrain{Host: host, Drain: DrainDraining}})
	case 5:
		needs := NeedsOf(w.App("db").Spec)
		if w.obs.Lacks == nil {
			w.obs.Lacks = map[Needs]map[string]Lack{needs: {w.hostOf("db"): ""}}
		}
		w.obs.Lacks[needs][host] = LacksProgram
	}
}

func TestEachRemedyIsAcceptedAndStartsItsCopy(t *testing.T) {
	seen := map[string]int{}
	for _, seed := range tiertest.Seeds(t, 300) {
		draw := func() *homeWorld { return drawLoss(t, rand.New(rand.NewPCG(seed, 5))) }
		why, st := draw().why("db")
		recovery := st.Data[0].Recovery
		if !strings.HasSuffix(why, recovery.String()) {
			t.Fatalf("seed %d: the copy says %q, and its data %q", seed, why, recovery)
		}
		seen["no host"] += countIf(recovery.NoHost != "")

		for _, r := range recovery.Remedies {
			seen[string(r.Action)+r.Project]++
			w := draw()
			started, err := w.carryOut(r)
			if err != nil {
				t.Fatalf("seed %d: %s: %v", seed, r.Command(), err)
			}
			w.settleTransfers()
			for _, key := range started {
				if p, ok := w.State.Placement(key); !ok || p.Stopped || !w.obs.Hosts[p.Host].Alive || r.Host != "" && p.Host != r.Host {
					t.Fatalf("seed %d: after %s, %s is %+v: %+v", seed, r.Command(), key, p, Status(w.State, w.obs))
				}
			}
			if _, after := w.why("db"); r.Action == RemedyUndrain && after.Data[0].Recovery.NoHost != "" {
				t.Fatalf("seed %d: after %s: %s", seed, r.Command(), after.Data[0].Recovery)
			}
		}
	}
	for _, kind := range []string{"no host", "undrain", "mirror", "mirrorshop", "backup", "kept", "await-files", "empty"} {
		if seen[kind] == 0 {
			tiertest.TooFew(t, "no history has %q: %v", kind, seen)
		}
	}
}

func TestRefusalNamesAHostThatTakesTheCopy(t *testing.T) {
	w := newHomeWorld(t, NewApp("db", 1, withMirror("", 1), onPort5432))
	w.Put(NewApp("staging", 1, pinnedTo("box2"), onPort5432))
	w.settle()
	w.completeMirrors()
	const taken = "with port 5432 taken by staging/0; "
	if why := WhyCopyCannotMoveTo(w.State, w.obs, db0, "box2"); why != taken+"to move it to a host that takes it: ganglion move db/0 box3" {
		t.Errorf("a move is refused with %q", why)
	}

	w.lose("box1")
	refusal := func() string {
		_, err := ResolveRecoveryRequest(w.State, w.obs, MoveCopy{App: "db", Host: "box2"})
		return fmt.Sprint(err)
	}
	if why := refusal(); !strings.Contains(why, taken) || !strings.HasSuffix(why, "ganglion move db/0 box3 --from-mirror") {
		t.Errorf("a failover is refused with %q", why)
	}
	w.observe("box3", func(o *HostObs) { o.PortsTaken = []int{5432} })
	if why := refusal(); !strings.Contains(why, "no host can take it: of 2, 1 with port 5432 taken by staging/0; 1 with") || strings.Contains(why, "ganglion") {
		t.Errorf("without a host, a failover is refused with %q", why)
	}
}

func TestNewMirrorPrefersAHostThatCouldRunTheCopyAndThenStays(t *testing.T) {
	w := newHomeWorld(t, NewApp("staging", 1, pinnedTo("box2"), onPort5432))
	w.Put(NewApp("db", 1, withMirror("", 1), onPort5432))
	if w.settle(); w.hostOf("db") != "box1" || !slices.Equal(w.holders(), []string{"box3"}) {
		t.Fatalf("db is on %s, with the holders %v", w.hostOf("db"), w.holders())
	}
	w.Put(NewApp("staging", 1, pinnedTo("box3"), onPort5432))
	if w.settle(); w.hostOf("staging") != "box3" || !slices.Equal(w.holders(), []string{"box3"}) {
		t.Errorf("staging is on %s, and the holders are %v", w.hostOf("staging"), w.holders())
	}
}

func TestStatusSaysWhyDataCannotLeaveACordonedHost(t *testing.T) {
	w := newHomeWorld(t, NewApp("db", 1, withData(""), pinnedTo("box1")), NewApp("free", 1, withData("")))
	for _, host := range []string{"box1", w.hostOf("free")} {
		w.observe(host, func(o *HostObs) { o.Cordon = CordonRule })
	}
	if list := Status(w.State, w.obs); !strings.Contains(list[0].Data[0].Stays, "no host will do") || list[1].Data[0].Stays != "" {
		t.Errorf("%+v", list)
	}
}

func TestStoppedCopyNamesAStartThatIsAccepted(t *testing.T) {
	for want, n := range map[string]*int{"ganglion start web": nil, "ganglion start web/0": new(0)} {
		w := newHomeWorld(t, NewApp("web", 2))
		w.Must(Command{SetRunning: &SetRunning{App: "web", N: n, Stopped: true}})
		w.settle()
		if why, _ := w.why("web"); !strings.HasSuffix(why, want) {
			t.Errorf("the copy says %q, want %q", why, want)
		}
	}
}

func TestSavedDataIsOrderedByLeastLoss(t *testing.T) {
	kept := func(r Relation, age time.Duration) KeptData {
		return KeptData{ID: "0123456789", Host: "h3", Relation: r, Written: noon.Add(-age)}
	}
	for name, c := range map[string]struct {
		backupTaken time.Time
		kept        KeptData
		want        string
	}{
		"a backup is newer than the mirror": {noon.Add(-time.Minute), KeptData{}, "backup mirror"},
		"no backup is known":                {time.Time{}, kept(RelationOlder, 99*time.Hour), "mirror backup kept"},
		"kept data is the newest":           {noon.Add(-time.Minute), kept(RelationOlder, 0), "kept backup mirror"},
		"kept data is of another fork":      {noon.Add(-time.Minute), kept(RelationForked, 0), "backup mirror kept"},
	} {
		var got []string
		for _, r := range (savedData{holder: "h2", mirrorTaken: noon.Add(-time.Hour), backup: true, backupTaken: c.backupTaken, kept: c.kept}).remedies(db0) {
			got = append(got, string(r.Action))
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s: the order is %q, want %q", name, got, c.want)
		}
	}
	if got := keptDataRemedy(kept(RelationForked, 0)).String(); !strings.Contains(got, "a fork that ended 2026-03-01 12:00:00 UTC") {
		t.Errorf("a fork is offered without its age: %s", got)
	}
}

func TestEmptyStartIsAdvisedOnlyIfNothingOfTheCopyIsSaved(t *testing.T) {
	w := newHomeWorld(t, NewApp("db", 1, withMirror("", 1)))
	holder := w.holders()[0]
	w.reportLineage("1:1.0")
	w.lose(w.hostOf("db"))
	w.observe("box3", func(o *HostObs) { o.Kept = []KeptData{{ID: RetainedDataID("deleted"), Copy: db0, Lineage: "2:2.9"}} })
	if got := RemediesFor(w.State, w.obs, db0, "box3").String(); got != "; to begin without the data: ganglion move db/0 box3 --empty" {
		t.Errorf("with the data of a deleted app: %s", got)
	}
	w.lose(holder)
	if got := RemediesFor(w.State, w.obs, db0, "box3"); len(got.Remedies) > 0 || got.SavedOn != holder {
		t.Errorf("while the holder is off: %s", got)
	}
}
