package backups

import (
	"fmt"
	"maps"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/consensus/topology/topologytest"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/workload/restic"
)

func savedApp(name, to string, keep intent.Keep) intent.App {
	return topologytest.NewApp(name, 1, func(a *intent.App) {
		a.Volumes = map[string]intent.Volume{"data": {Backup: &intent.Backup{To: to, Keep: keep}}}
	})
}

// targetWorld has the targets a and b. The last backup of the mesh stays in a.
func targetWorld(t *testing.T, apps ...intent.App) *topologytest.World {
	w := topologytest.NewWorld(t)
	w.Must(topology.Command{SetLevel: &topology.SetLevel{Level: topology.Level}})
	w.Must(topology.Command{PutSecret: new(topology.NewPutSecret(w.State, "pw", topology.SecretValue{Version: 1, ID: "id", Key: "key", Sealed: []byte("x")}))})
	w.Must(topology.Command{PutIntents: &topology.PutIntents{Intents: intent.Intents{Apps: apps, BackupTargets: []intent.BackupTarget{
		{Name: "a", Repository: "/a", Password: "pw", Mesh: &intent.MeshBackup{Keep: intent.Keep{Last: 1}}}, {Name: "b", Repository: "/b", Password: "pw"},
	}}.Normalize()}})
	return w
}

func TestRetentionSparesWhatNoDeclarationCovers(t *testing.T) {
	w := targetWorld(t, savedApp("db", "a", intent.Keep{Daily: 7}), savedApp("few", "a", intent.Keep{Last: 3}), savedApp("moved", "b", intent.Keep{Last: 1}), topologytest.NewApp("plain", 1))
	var list []restic.Snapshot
	for range 3 {
		for _, name := range []string{"db/0", "few/0", "moved/0", "plain/0", "gone/0", "mesh", "odd"} {
			list = append(list, restic.Snapshot{Subject: restic.Subject{Mesh: "main", Name: name}}, restic.Snapshot{Subject: restic.Subject{Mesh: "other", Name: name}})
		}
	}
	for target, want := range map[string]map[string]int{"a": {"main db/0": 2, "main mesh": 2}, "b": {"main moved/0": 2}} {
		got := map[string]int{}
		for _, s := range expired(w.State, target, list) {
			got[s.Mesh+" "+s.Name]++
		}
		if !maps.Equal(got, want) {
			t.Errorf("target %s loses %v, want %v", target, got, want)
		}
	}
}

func TestKeepCountsForEachSeries(t *testing.T) {
	w := targetWorld(t, savedApp("db", "a", intent.Keep{Last: 1}))
	var list []restic.Snapshot
	add := func(id, name string, l topology.Lineage, extra bool) {
		list = append(list, restic.Snapshot{ID: id, Subject: restic.Subject{Mesh: "main", Name: name}, Taken: time.Unix(int64(len(list)), 0), Lineage: string(l), Extra: extra})
	}
	first := topology.Lineage("").Anew(1)
	add("earlier-release", "db/0", "", false)
	add("stays", "db/0", "", false)
	add("before-failover", "db/0", first, false)
	add("stays", "db/0", first.Fork(2).Next(), false)
	add("stays", "db/0", first.Anew(3), false) // --empty
	add("stays", "db/0", topology.Lineage("").Anew(4), false)
	add("stays", "mesh", "", false)
	for i := range 11 {
		add(fmt.Sprint("change-", i), "mesh", "", true)
	}
	var got []string
	for _, s := range expired(w.State, "a", list) {
		got = append(got, s.ID)
	}
	if want := "[earlier-release before-failover change-0]"; fmt.Sprint(got) != want {
		t.Errorf("removed %v, want %s", got, want)
	}
}
