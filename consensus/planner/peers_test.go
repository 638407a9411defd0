package planner

import (
	"strings"
	"testing"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

func TestDrainDoesNotMakeAnAppsQuorumDependOnOneHost(t *testing.T) {
	s := newQuorumSim(t, 1, 3, replicas(3, 2, "1", ownData))
	moves, stay := Evacuation(s.State, s.observe(), "h3")
	if len(moves) > 0 || len(stay) != 1 || !strings.Contains(stay[0].Reason, "more copies of db than it can lose") {
		t.Fatalf("the drain moves %+v, and leaves %+v", moves, stay)
	}
	if q := s.status().Quorum; q.Crowded != "" {
		t.Fatalf("the quorum is %+v", q)
	}

	key := stay[0].Copy
	if QuorumRiskWarningForMove(s.State, s.observe(), key, "h1") == "" || QuorumRiskWarningForMove(s.State, s.observe(), key, "h3") != "" {
		t.Error("only a move to the host of a peer needs a warning")
	}
	s.Must(Command{MoveCopy: &MoveCopy{App: "db", N: key.N, Host: "h1"}})
	s.wait(60)
	if q := s.status().Quorum; q.CrowdedHost != "h1" || q.Spare != "h3" {
		t.Errorf("after a user's move the quorum is %+v", q)
	}
}

func TestPlacementPreferenceDoesNotColocateAQuorum(t *testing.T) {
	s := newQuorumSim(t, 1, 3, replicas(3, 2, "1", ownData, func(a *intent.App) { a.Place.Prefer = []string{`host.name == "h1"`} }))
	if st := s.status(); st.Ready != 3 || st.Quorum.Crowded != "" {
		t.Errorf("the status is %+v", st)
	}
}

func TestLostMemberRejoinsEmptyOnASpareHost(t *testing.T) {
	s := newQuorumSim(t, 1, 3, replicas(3, 2, "1", ownData))
	s.Must(Command{SetLevel: &RaiseFeatureLevel{Level: RepairLevel}})
	lost, _ := s.App("db").DataLocation(2)
	s.kill(s.hosts[lost.Host])
	s.addHost("h4", "a")
	s.wait(60)
	if why := s.status().Copies[2].Why; !strings.HasSuffix(why, "from its peers: ganglion move db/2 h4 --empty") {
		t.Fatalf("the status says %q", why)
	}

	s.Must(Command{MoveCopy: &MoveCopy{App: "db", N: 2, Host: "h4", Empty: true}})
	s.Put(replicas(4, 2, "1", ownData))
	s.wait(60)
	for n, want := range []EmptyCause{"", "", EmptyReplaced, EmptyAdded} {
		if h, ok := s.App("db").DataLocation(n); !ok || h.Began != want {
			t.Errorf("the home of copy %d is %+v, want the cause %q", n, h, want)
		}
	}
	if got := MemberWarnings(s.State, intent.Intents{Apps: []intent.App{replicas(3, 2, "1", ownData)}}); len(got) != 1 ||
		!strings.Contains(got[0], "shrinks from 4 to 3") {
		t.Errorf("a lower count gives the warnings %q", got)
	}
}

func TestSecondDrainMovesNoReplicaWhileAnotherIsBeingMoved(t *testing.T) {
	s := newQuorumSim(t, 1, 3, replicas(3, 2, "1", ownData))
	s.addHost("h4", "a")
	s.wait(5)
	moves, _ := Evacuation(s.State, s.observe(), "h1")
	s.Must(Command{MoveCopy: &moves[0]})

	if more, stay := Evacuation(s.State, s.observe(), "h2"); len(more) > 0 || len(stay) != 1 {
		t.Errorf("during %+v, a second drain moves %+v", moves, more)
	}
}

func TestReplacementCopyIsToldItIsAReplacementAtAnOlderFeatureLevel(t *testing.T) {
	w := newHomeWorld(t)
	w.Must(Command{SetLevel: &RaiseFeatureLevel{Level: LineageLevel}})
	w.Put(replicas(2, 1, "1", ownData))
	w.settle()
	w.lose(w.hostOf("db"))
	w.Must(Command{MoveCopy: &MoveCopy{App: "db", Host: "box3", Empty: true}})
	w.settle()

	for host, want := range map[string]EmptyCause{"box2": EmptyFirst, "box3": EmptyReplaced} {
		if got := w.State.AssignmentsOf(host).Assignments[0].WhyVolumesAreEmpty(); got != want {
			t.Errorf("the copy on %s is told %q, want %q", host, got, want)
		}
	}
}

func TestExistingAppWithoutDataBootstrapsItsClusterLikeANewOne(t *testing.T) {
	for name, before := range map[string]intent.App{"no copies": replicas(0, 0, "1", ownData), "no volume": replicas(3, 2, "1")} {
		s := newQuorumSim(t, 1, 3, before)
		s.Must(Command{SetLevel: &RaiseFeatureLevel{Level: RepairLevel}})
		s.Put(replicas(3, 2, "1", ownData))
		s.wait(90)
		for n := range 3 {
			if h, ok := s.App("db").DataLocation(n); !ok || h.Began != "" {
				t.Errorf("%s: the home of copy %d is %+v", name, n, h)
			}
		}
	}
}

func dumpedData(a *intent.App) {
	a.Volumes = map[string]intent.Volume{"data": {Backup: &intent.Backup{To: "vault", Dump: &intent.Dump{Command: []string{"dump"}, Restore: []string{"load"}}}}}
}

func TestDumpRestoreIsNotSuggestedWhilePeersAreReady(t *testing.T) {
	w := newSavedWorld(t, intent.Volume{})
	w.Put(NewApp("db", 3, dumpedData, func(a *intent.App) { a.Ports = map[string]intent.Port{"sql": {Peers: true}} }))
	w.settle()
	w.lose(w.hostOf("db"))
	if why, st := w.why("db"); st.Ready != 2 || strings.Contains(why, "backup restore") || !st.Data[0].Backup.Overwrites {
		t.Errorf("beside %d ready peers: %s", st.Ready, why)
	}
}

func TestEmptyStartIsSuggestedOnlyIfNoOtherAppLosesData(t *testing.T) {
	for _, with := range [][]string{nil, {"db"}} {
		w := newSavedWorld(t, intent.Volume{})
		w.Put(
			NewApp("db", 1, ownData, func(a *intent.App) { a.Ports = map[string]intent.Port{"pg": {}} }),
			NewApp("saver", 1, dumpedData, func(a *intent.App) { a.Run.Env, a.Place.With = map[string]string{"DB": "${app.db.pg}"}, with }),
		)
		w.settle()
		w.lose(w.hostOf("saver"))

		list := RemediesFor(w.State, w.obs, CopyKey{App: "saver"}, "box3").Remedies
		if len(list) != 1 || !strings.HasSuffix(list[0].Command(), "--empty") || (list[0].Harm() == HarmNone) != (with == nil) {
			t.Errorf("with %q the remedies are %+v", with, list)
		}
	}
}
