package backups

import (
	"fmt"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/data/restic"
	"github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

func provedApp(verify intent.Verify) intent.App {
	db := savedApp("db", "a", intent.Keep{Last: 1})
	db.Volumes["data"].Backup.Verify = &verify
	return db
}

// beginProof starts a proof of db/0, and returns the function that ends it.
func beginProof(w *statetest.World) (end func(state.ProofResult)) {
	id := w.Apply(state.Command{BeginOneOff: &state.OneOff{App: "db", Host: "h1", Proof: true}}).Revision
	return func(result state.ProofResult) {
		w.Must(state.Command{EndOneOff: &state.EndOneOff{ID: id, Host: "h1", Result: &result}})
	}
}

func TestRetentionKeepsTheLastVerifiedBackup(t *testing.T) {
	w := targetWorld(t, provedApp(intent.Verify{Command: []string{"true"}}))
	w.Enrol("h1")
	w.Must(state.Command{BeginOneOff: &state.OneOff{App: "db", Host: "h1"}}) // gives the copy a home
	var list []restic.Snapshot
	for n := range 5 {
		list = append(list, snapshotOf(w.State, "main", "db/0", n))
	}
	expect := func(when, wantRemoved, wantFailed string) {
		t.Helper()
		var removed, failed []string
		for _, s := range expiredSnapshots(w.State, "a", list, now) {
			removed = append(removed, s.ID)
		}
		for _, b := range snapshotsToBackups(w.State, "a", list) {
			if b.ProofFailed {
				failed = append(failed, b.ID)
			}
		}
		if fmt.Sprint(removed) != wantRemoved || fmt.Sprint(failed) != wantFailed {
			t.Errorf("%s: %v are removed and %v have failed, want %s and %s", when, removed, failed, wantRemoved, wantFailed)
		}
	}

	expect("without a proof", "[0 1 2 3]", "[]")
	beginProof(w)(state.ProofResult{Snapshot: "1"})
	expect("after a pass", "[0 2 3]", "[]")
	end := beginProof(w)
	expect("during a proof", "[0]", "[]")
	end(state.ProofResult{Snapshot: "2", Why: "no rows"})
	expect("after a failure", "[0 2 3]", "[2]")
	beginProof(w)(state.ProofResult{Snapshot: "2", FilesOnly: "the host cannot isolate it"})
	expect("after a proof without its command", "[0 2 3]", "[2]")

	saved := w.State.ToRestoreCommand()
	w.Must(state.Command{DeleteApp: &state.DeleteApp{Name: "db"}})
	w.Must(state.Command{Restore: new(saved.WithoutObsoletePlacements(w.State, state.Observations{}))})
	expect("after a restore of the mesh", "[0 2 3]", "[2]")

	beginProof(w)(state.ProofResult{Snapshot: "2"})
	expect("after the next pass", "[0 1 3]", "[]")
}

func TestRetentionKeepsTheDumpTakenBeforeARestore(t *testing.T) {
	db := savedApp("db", "a", intent.Keep{Last: 1})
	db.Volumes["data"].Backup.Dump = &intent.Dump{Command: []string{"dump"}, Restore: []string{"load"}}
	db.Ports = map[string]intent.Port{"pg": {Peers: true}, "primary": {Of: "pg"}}
	db.Checks = []intent.Check{{Type: intent.CheckTCP, Port: "pg", Selects: "primary"}}
	w := targetWorld(t, db)
	w.Enrol("h1")
	w.Must(state.Command{Place: &state.UpdatePlacements{Put: []state.Placement{{App: "db", Host: "h1", Version: w.App("db").Version}}}})

	var list []restic.Snapshot
	for n := range 6 {
		list = append(list, snapshotOf(w.State, "main", "db/0", n))
	}
	loaded := list[2].Taken.Add(time.Second / 2)
	w.Must(state.Command{At: loaded.UnixMilli(), BeginOneOff: &state.OneOff{App: "db", Host: "h1", Load: state.Load{Target: "a", Snapshot: "0"}}})

	for days, want := range map[time.Duration]string{6: "[0 1 4]", 8: "[0 1 2 3 4]"} {
		var removed []string
		for _, s := range expiredSnapshots(w.State, "a", list, loaded.Add(days*24*time.Hour)) {
			removed = append(removed, s.ID)
		}
		if fmt.Sprint(removed) != want {
			t.Errorf("after %d days, %v are removed, want %s", days, removed, want)
		}
	}
}
