package planner

import (
	"fmt"
	"strings"
	"testing"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

func TestVolumeChangesThatWouldHideExistingDataAreDetected(t *testing.T) {
	db := func(volumes string) intent.App {
		a := NewApp("db", 1)
		a.Volumes = map[string]intent.Volume{}
		for v := range strings.FieldsSeq(volumes) {
			name, path, _ := strings.Cut(v, "=")
			a.Volumes[name] = intent.Volume{Path: path}
		}
		return a
	}
	for _, c := range []struct{ before, after, want string }{
		{"data=/d", "data=/e", "[]"},
		{"data=/d empty=/e", "data=/d", "[]"},
		{"data=/d", "data=/d more=/dd", "[]"},
		{"data=/d own", "data=/d", "[]"},
		{"own", "renamed", "[]"},
		{"own", "", `keep volume "own" {}`},
		{"data=/d", "", `keep volume "data" { path = "/d" }`},
		{"data=/d", "data=/d logs=/d/logs", `volume "logs" would cover /d/logs`},
		{"data=/d", "data=/e image=/d", `volume "image" would cover /d`},
		{"data=/d other=/e", "data=/e other=/d", "[]"},
	} {
		w := NewWorld(t)
		w.Enrol("h1")
		w.Put(db(c.before))
		w.Must(Command{Place: &UpdatePlacements{Put: []Placement{{App: "db", Host: "h1", Version: w.App("db").Version}}}})
		filled := CopyCheckpoint{Copy: CopyKey{App: "db"}, Data: w.App("db").Homes[0].Data.ID, Checkpoint: Checkpoint{Serial: 1, Filled: "state volumes/data"}}
		w.Must(Command{RecordData: &StoreDataCheckpoints{Checkpoints: []CopyCheckpoint{filled}}})
		if got := fmt.Sprint(VolumesDetachedByApply(w.State, intent.Intents{Apps: []intent.App{db(c.after)}})); !strings.Contains(got, c.want) {
			t.Errorf("from %q to %q: %s, want %s", c.before, c.after, got, c.want)
		}
	}
}

func TestTurningAnAppIntoAJobDetachesVolumesExceptOfCopyZero(t *testing.T) {
	for n, want := range []string{"[]", "the files that db/1 has"} {
		w := NewWorld(t)
		w.Enrol("h1")
		db := NewApp("db", 1, withData(intent.OnLossWait))
		w.Put(db)
		w.Must(Command{Place: &UpdatePlacements{Put: []Placement{{App: "db", N: n, Host: "h1", Version: w.App("db").Version}}}})
		recordFiles(w, "db")
		db.Count, db.Once = nil, true
		if got := fmt.Sprint(VolumesDetachedByApply(w.State, intent.Intents{Apps: []intent.App{db}})); !strings.Contains(got, want) {
			t.Errorf("copy %d: %s, want %s", n, got, want)
		}
	}
}

// recordFiles records that each copy of an app has files in STATE_DIR.
func recordFiles(w *World, app string) {
	for _, h := range w.App(app).Homes {
		filled := CopyCheckpoint{Copy: CopyKey{App: app, N: h.N}, Data: h.Data.ID, Checkpoint: Checkpoint{Serial: 1, Filled: "state"}}
		w.Must(Command{RecordData: &StoreDataCheckpoints{Checkpoints: []CopyCheckpoint{filled}}})
	}
}
