package state_test

import (
	"bytes"
	"testing"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

// A one-off of an app without copies gives its data a home. Whatever takes the data or the host away ends it.
func TestOneOffTaskEndsWhenItsAppIsDeletedOrMovedOrItsHostDrained(t *testing.T) {
	for name, end := range map[string]func(id uint64) Command{
		"its host": func(id uint64) Command {
			return Command{EndOneOff: &EndOneOff{ID: id, Host: "h1"}}
		},
		"delete": func(uint64) Command { return Command{DeleteApp: &DeleteApp{Name: "db"}} },
		"drain": func(uint64) Command {
			return Command{SetDrain: &SetDrain{Host: "h1", Drain: DrainDraining}}
		},
		"move": func(uint64) Command {
			return Command{MoveCopy: &MoveCopy{App: "db", Host: "h2"}}
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := NewWorld(t)
			w.Must(Command{SetLevel: &RaiseFeatureLevel{Level: Level}})
			w.Enrol("h1", "h2")
			db := NewApp("db", 0, func(a *intent.App) { a.Volumes = map[string]intent.Volume{"data": {}} })
			w.Put(db)
			id := w.Apply(Command{BeginOneOff: &OneOff{App: "db", Host: "h1"}}).Revision
			w.Refuse(RejectConflict, Command{BeginOneOff: &OneOff{App: "db", Host: "h2"}})
			w.Must(Command{EndOneOff: &EndOneOff{ID: id, Host: "h2"}})
			read, err := Read(bytes.NewReader(SnapshotOf(t, w.State)))
			if err != nil {
				t.Fatal(err)
			}
			got := read.AssignmentsOf("h1")
			if got.Index != id || len(got.OneOffs) != 1 || len(got.Assignments) != 1 || !got.Assignments[0].Standby || got.Assignments[0].Data.ID == 0 {
				t.Fatalf("assignments: %+v", got)
			}
			db.Count = new(1)
			w.Put(db)
			w.Must(Command{Place: &UpdatePlacements{Expect: w.State.Revision(), Put: []Placement{{App: "db", Host: "h1", Version: w.App("db").Version}}}})
			if got := w.State.AssignmentsOf("h1"); len(got.OneOffs) != 1 || len(got.Assignments) != 1 || got.Assignments[0].Standby {
				t.Fatalf("assignments with a placed copy: %+v", got)
			}
			w.Must(end(id))
			if got := w.State.AssignmentsOf("h1"); got.Index != w.Index || len(got.OneOffs) != 0 {
				t.Errorf("assignments after the end: %+v", got)
			}
		})
	}
}
