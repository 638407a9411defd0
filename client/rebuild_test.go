package client

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

func TestDisasterRecoveryChoosesWhichMeshAndBackupsToRestore(t *testing.T) {
	list := []savedBackup{
		{id: "1", mesh: "prod", subject: "mesh", taken: time.Unix(10, 5)}, {id: "2", mesh: "lab", subject: "db/0", taken: time.Unix(20, 0)},
		{id: "3", mesh: "test", subject: "mesh", taken: time.Unix(30, 0)}, {id: "4", mesh: "prod", subject: "mesh", taken: time.Unix(40, 0)},
	}
	for _, tc := range []struct {
		backups           int
		wanted, own, want string
	}{
		{0, "", "", "found no backup of a mesh"},
		{2, "", "other", "prod"},
		{4, "test", "prod", "test"},
		{4, "", "test", "test"},
		{4, "lab", "", `only backups of ["prod" "test"]`},
		{4, "", "", "name one with --mesh"},
	} {
		got, err := chooseMesh(list[:tc.backups], tc.wanted, tc.own)
		if got != tc.want && (err == nil || !strings.Contains(err.Error(), tc.want)) {
			t.Errorf("%+v: %q, %v", tc, got, err)
		}
		if _, asks := errors.AsType[*MeshChoiceError](err); asks != strings.Contains(tc.want, "--mesh") {
			t.Errorf("%+v: asks is %t", tc, asks)
		}
	}
	for at, want := range map[time.Time]string{{}: "4", time.Unix(10, 0): "1", time.Unix(9, 0): ""} {
		if got := lastBackups(list, "prod", at); got["mesh"].id != want || len(got) > 1 {
			t.Errorf("up to %v: %v, want %q", at, got, want)
		}
	}
}

func TestRebuildDistrustsBackupsDatedInTheFuture(t *testing.T) {
	inYears := func(id string, years int) savedBackup {
		return savedBackup{id: id, mesh: "main", subject: "mesh", taken: time.Now().AddDate(years, 0, 0)}
	}
	list := []savedBackup{inYears("real", 0), inYears("misdated", 1), inYears("last", 2)}
	if got := lastBackups(list, "main", time.Time{})["mesh"].id; got != "real" {
		t.Errorf("it takes the backup %q", got)
	}
	if got := lastBackups(list[1:], "main", time.Time{})["mesh"].id; got != "last" {
		t.Errorf("with a clock that is behind all backups, it takes %q", got)
	}
}

func TestMeshRebuildAssumesDataForCopiesMissingFromTheSnapshot(t *testing.T) {
	last := map[string]savedBackup{
		"mesh": {taken: time.Unix(20, 0)},
		"db/3": {taken: time.Unix(10, 0)}, // of a copy that was gone by then
		"db/4": {taken: time.Unix(30, 0)},
	}
	volumes := map[string]intent.Volume{"data": {}}
	for want, app := range map[string]state.App{
		"[]":      {Spec: intent.App{Count: new(2)}},
		"[0 1 4]": {Spec: intent.App{Count: new(2), Volumes: volumes}},
		"[0 4]":   {Spec: intent.App{PerHost: true, Volumes: volumes}},
		"[2 4]":   {Spec: intent.App{PerHost: true, Volumes: volumes}, Homes: []state.Home{{N: 2, Host: "h3"}}},
	} {
		app.Spec.Name = "db"
		var filled []int
		for _, h := range assumedHomes(app, copiesBackedUpAfterMesh(last)[app.Spec.Name]) {
			if h.Checkpoint.Filled.Has("state") {
				filled = append(filled, h.N)
			}
		}
		if fmt.Sprint(filled) != want {
			t.Errorf("copies %v have data, want %s", filled, want)
		}
	}
}

func TestRecoveryFromBackupRefusesAMeshThatAlreadyHasApps(t *testing.T) {
	w := statetest.NewWorld(t)
	w.Put(statetest.NewApp("web", 1))
	r := &Rebuild{Mesh: "prod", savedState: state.New()}
	if err := r.planRestore(w.State, nil); err == nil || !strings.Contains(err.Error(), "has declarations") {
		t.Errorf("plan: %v", err)
	}
}

func TestRebuildListsBackedUpAppsThatTheMeshSnapshotLacks(t *testing.T) {
	r := &Rebuild{Mesh: "prod", savedState: state.New()}
	err := r.planRestore(state.New(), map[string]savedBackup{
		"deleted/0": {taken: time.Unix(10, 0)}, "mesh": {taken: time.Unix(20, 0)}, "new/0": {taken: time.Unix(30, 0)},
	})
	if got := fmt.Sprint(r.Undeclared, r.Missing); err != nil || got != "[deleted/0 new/0] [new/0]" {
		t.Errorf("%s, %v", got, err)
	}
}
