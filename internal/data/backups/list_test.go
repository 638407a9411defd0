package backups

import (
	"fmt"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/data/restic"
)

func TestQuerySelectsByMeshAppAndCopy(t *testing.T) {
	var list []restic.Snapshot
	for i, name := range []string{"db/1", "db/10", "db2/0", "mesh", "mesh/0"} {
		list = append(list, restic.Snapshot{ID: fmt.Sprint(i), BackupSource: restic.BackupSource{Mesh: "ours", Name: name}})
	}
	list = append(list, restic.Snapshot{ID: "5", BackupSource: restic.BackupSource{Mesh: "old", Name: "db/10"}})
	for q, want := range map[api.BackupQuery]string{
		{Mesh: "ours"}:             "01234[old]",
		{Mesh: "ours", Of: "db"}:   "01[old]",
		{Mesh: "ours", Of: "db/1"}: "0[]",
		{Mesh: "ours", Of: "mesh"}: "4[]",
		{Mesh: "old"}:              "5[ours]",
	} {
		backups, others := selectBackups(state.New(), "t", list, q)
		got := ""
		for _, b := range backups {
			got += b.ID
		}
		if got += fmt.Sprint(others); got != want {
			t.Errorf("%+v selects %s, want %s", q, got, want)
		}
	}
}

func TestBackupVerifySkipsBackupsOfOtherMeshes(t *testing.T) {
	db, saved := restic.BackupSource{Mesh: "main", Name: "db/0"}, topology.Lineage("").RestartHistory(1).Next()
	list := []restic.Snapshot{
		{ID: "original", BackupSource: db, Lineage: string(saved), Labels: restic.Labels{MeshID: "first"}},
		{ID: "drill", BackupSource: db, Lineage: string(saved.Fork(2)), Labels: restic.Labels{MeshID: "second"}},
	}
	for mesh, present := range map[string]topology.Lineage{"first": saved.AtStartOfBranch(), "just recovered": saved.Fork(3)} {
		if got, _ := LatestRestorableSnapshot(list, db, mesh, present); got.ID != "original" {
			t.Errorf("mesh %s proves the backup %q", mesh, got.ID)
		}
	}
	if got, found := LatestRestorableSnapshot(list[1:], db, "first", saved.AtStartOfBranch()); found {
		t.Errorf("a mesh without a backup proves %q", got.ID)
	}
}
