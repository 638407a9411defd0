package planner

import (
	"fmt"
	"strings"
	"testing"

	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	. "github.com/ganglion-mesh/ganglion/consensus/topology/topologytest"
	"github.com/ganglion-mesh/ganglion/intent"
)

func TestPartedVolumes(t *testing.T) {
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
	} {
		w := NewWorld(t)
		w.Enrol("h1")
		w.Put(db(c.before))
		w.Must(Command{Place: &Place{Put: []Placement{{App: "db", Host: "h1", Version: w.App("db").Version}}}})
		filled := CopyCheckpoint{Copy: CopyKey{App: "db"}, Data: w.App("db").Homes[0].Data.ID, Checkpoint: Checkpoint{Serial: 1, Filled: "state volumes/data"}}
		w.Must(Command{RecordData: &RecordData{Checkpoints: []CopyCheckpoint{filled}}})
		if got := fmt.Sprint(PartedVolumes(w.State, intent.Intents{Apps: []intent.App{db(c.after)}})); !strings.Contains(got, c.want) {
			t.Errorf("from %q to %q: %s, want %s", c.before, c.after, got, c.want)
		}
	}
}
