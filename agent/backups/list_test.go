package backups

import (
	"fmt"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/workload/restic"
)

func TestQuerySelectsByMeshAppAndCopy(t *testing.T) {
	var list []restic.Snapshot
	for i, name := range []string{"db/1", "db/10", "db2/0", "mesh", "mesh/0"} {
		list = append(list, restic.Snapshot{ID: fmt.Sprint(i), Subject: restic.Subject{Mesh: "ours", Name: name}})
	}
	list = append(list, restic.Snapshot{ID: "5", Subject: restic.Subject{Mesh: "old", Name: "db/10"}})
	for q, want := range map[api.BackupQuery]string{
		{Mesh: "ours"}:             "01234[old]",
		{Mesh: "ours", Of: "db"}:   "01[old]",
		{Mesh: "ours", Of: "db/1"}: "0[]",
		{Mesh: "ours", Of: "mesh"}: "4[]",
		{Mesh: "old"}:              "5[ours]",
	} {
		backups, others := selected("t", list, q)
		got := ""
		for _, b := range backups {
			got += b.ID
		}
		if got += fmt.Sprint(others); got != want {
			t.Errorf("%+v selects %s, want %s", q, got, want)
		}
	}
}
