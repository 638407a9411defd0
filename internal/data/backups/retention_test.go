package backups

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/data/restic"
	"github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

func savedApp(name, to string, keep intent.Keep) intent.App {
	return statetest.NewApp(name, 1, func(a *intent.App) {
		a.Volumes = map[string]intent.Volume{"data": {Backup: &intent.Backup{To: to, Keep: keep}}}
	})
}

// targetWorld has the targets a and b. The last backup of the mesh stays in a.
func targetWorld(t *testing.T, apps ...intent.App) *statetest.World {
	w := statetest.NewWorld(t)
	w.Must(state.Command{SetLevel: &state.RaiseFeatureLevel{Level: state.Level}})
	w.Must(state.Command{PutSecret: new(state.NewPutSecret(w.State, "pw", state.SecretValue{Version: 1, ID: "id", Key: "key", Sealed: []byte("x")}))})
	w.Must(state.Command{PutIntents: &state.PutIntents{Intents: intent.Intents{Apps: apps, BackupTargets: []intent.BackupTarget{
		{Name: "a", Repository: "/a", Password: "pw", Mesh: &intent.MeshBackup{Keep: intent.Keep{Last: 1}}}, {Name: "b", Repository: "/b", Password: "pw"},
	}}.Normalize()}})
	return w
}

// snapshotOf returns the nth snapshot that the mesh of a state has made under a name.
func snapshotOf(state *state.State, mesh, subject string, n int) restic.Snapshot {
	return restic.Snapshot{
		ID: fmt.Sprint(n), BackupSource: restic.BackupSource{Mesh: mesh, Name: subject},
		Taken: time.Unix(int64(n), 0), Labels: restic.Labels{MeshID: state.MeshID()},
	}
}

var now = time.Unix(1e9, 0)

func TestRetentionKeepsBackupsWithoutAPolicy(t *testing.T) {
	w := targetWorld(t, savedApp("db", "a", intent.Keep{Daily: 7}), savedApp("few", "a", intent.Keep{Last: 3}),
		savedApp("moved", "b", intent.Keep{Last: 1}), statetest.NewApp("plain", 1))
	var list []restic.Snapshot
	for range 3 {
		for _, name := range []string{"db/0", "few/0", "moved/0", "plain/0", "gone/0", "mesh", "odd"} {
			list = append(list, snapshotOf(w.State, "main", name, len(list)), snapshotOf(w.State, "other", name, len(list)+1))
		}
	}
	for target, want := range map[string]map[string]int{"a": {"main db/0": 2, "main mesh": 2}, "b": {"main moved/0": 2}} {
		got := map[string]int{}
		for _, s := range expiredSnapshots(w.State, target, list, now) {
			got[s.Mesh+" "+s.Name]++
		}
		if !maps.Equal(got, want) {
			t.Errorf("target %s loses %v, want %v", target, got, want)
		}
	}
}

func TestRetentionAppliesToEachBackupSeries(t *testing.T) {
	w := targetWorld(t, savedApp("db", "a", intent.Keep{Last: 1}))
	var list []restic.Snapshot
	add := func(id, name string, l topology.Lineage, extra bool) {
		list = append(list, restic.Snapshot{
			ID: id, BackupSource: restic.BackupSource{Mesh: "main", Name: name}, Taken: time.Unix(int64(len(list)), 0),
			Lineage: string(l), Extra: extra, Labels: restic.Labels{MeshID: w.State.MeshID()},
		})
	}
	first := topology.Lineage("").RestartHistory(1)
	add("earlier-release", "db/0", "", false)
	add("stays", "db/0", "", false)
	add("before-failover", "db/0", first, false)
	add("stays", "db/0", first.Fork(2).Next(), false)
	add("stays", "db/0", first.RestartHistory(3), false) // --empty
	add("stays", "db/0", topology.Lineage("").RestartHistory(4), false)
	add("stays", "mesh", "", false)
	for i := range 11 {
		add(fmt.Sprint("change-", i), "mesh", "", true)
	}
	var got []string
	for _, s := range expiredSnapshots(w.State, "a", list, now) {
		got = append(got, s.ID)
	}
	if want := "[earlier-release before-failover change-0]"; fmt.Sprint(got) != want {
		t.Errorf("removed %v, want %s", got, want)
	}
}

func TestBackupRetentionHandlesDiskRollbacksClockJumpsAndOtherMeshes(t *testing.T) {
	w := targetWorld(t, savedApp("db", "a", intent.Keep{Last: 1}))
	restore := w.State.ToRestoreCommand()
	restore.FormerMeshes = []state.FormerMesh{{ID: "former", Until: 100_000}}
	w.Must(state.Command{Restore: &restore})

	first, own := topology.Lineage("").RestartHistory(1).Fork(2), w.State.MeshID()
	type saved struct {
		mesh    string
		lineage topology.Lineage
		at      int64
	}
	for what, c := range map[string]struct {
		list []saved
		want string // the removed ones
	}{
		"a disk was put back":          {[]saved{{own, first, 1}, {own, first.Next(), 2}, {own, first.Fork(3), 3}, {own, first.Fork(3).Next(), 4}}, "[0 2]"},
		"dated in the future":          {[]saved{{own, first.Next(), 1}, {own, first.Next().Next(), 2}, {own, first, 2e9}}, "[0]"},
		"the clock was set back":       {[]saved{{own, first.Next().Next(), 1}, {own, first, 2}, {own, first.Next(), 3}}, "[1]"},
		"another mesh":                 {[]saved{{"other", first, 1}, {"other", first.Next(), 2}, {own, first.Next().Fork(3), 3}}, "[]"},
		"a former mesh":                {[]saved{{"former", first, 1}, {own, first.Fork(3), 200}}, "[0]"},
		"it still runs":                {[]saved{{"former", first, 1}, {own, first.Fork(3), 200}, {"former", first.Next(), 300}}, "[]"},
		"before the upgrade":           {[]saved{{"", first, 1}, {own, first.Fork(3), 2}}, "[0]"},
		"of unknown data":              {[]saved{{"", first, 1}, {"", first.Next(), 2}}, "[]"},
		"another mesh goes on with it": {[]saved{{"", first, 1}, {own, first.Fork(3), 2}, {"", first.Next(), 3}}, "[]"},
		"without a lineage":            {[]saved{{"", "", 1}, {"", "", 2}}, "[]"},
	} {
		var list []restic.Snapshot
		for i, x := range c.list {
			s := snapshotOf(w.State, "main", "db/0", i)
			s.MeshID, s.Lineage, s.Taken = x.mesh, string(x.lineage), time.Unix(x.at, 0)
			list = append(list, s)
		}
		got := []string{}
		for _, s := range expiredSnapshots(w.State, "a", list, now) {
			got = append(got, s.ID)
		}
		if fmt.Sprint(got) != c.want {
			t.Errorf("%s: removed %v, want %s", what, got, c.want)
		}
	}
}

// Release 0.4 applied keep to all snapshots of a series, by the clock.
func TestBackupIsRemovedOnlyIfExpiredAndAKeptOneHasAllItsWrites(t *testing.T) {
	keep := intent.Keep{Last: 2, Hourly: 3, Daily: 2}
	w := targetWorld(t, savedApp("db", "a", keep))
	for _, seed := range tiertest.Seeds(t, 300) {
		random, states := rand.New(rand.NewPCG(seed, 0)), []topology.Lineage{topology.Lineage("").RestartHistory(1)}
		var list []restic.Snapshot
		for i := range 40 {
			next := states[i].Next()
			if random.IntN(8) == 0 {
				next = states[random.IntN(i+1)].Fork(uint64(i + 2))
			}
			s := snapshotOf(w.State, "main", "db/0", i)
			s.Lineage, s.Taken = string(next), now.Add(time.Duration(i-40)*50*time.Minute)
			if random.IntN(10) == 0 {
				s.Taken = s.Taken.AddDate(0, 0, random.IntN(20)-10)
			}
			if i < 10 {
				s.MeshID = ""
			}
			states, list = append(states, next), append(list, s)
		}
		slices.SortStableFunc(list, func(a, b restic.Snapshot) int { return a.Taken.Compare(b.Taken) })

		removed, byClock := expiredSnapshots(w.State, "a", list, now), restic.RetentionPolicy(keep).Expired(list)
		for _, s := range removed {
			included := slices.ContainsFunc(list, func(other restic.Snapshot) bool {
				return !slices.Contains(removed, other) && topology.Lineage(other.Lineage).HasAllWritesOf(topology.Lineage(s.Lineage))
			})
			if !included || !slices.Contains(byClock, s) {
				t.Fatalf("seed %d: %+v is removed; another has its writes: %t", seed, s, included)
			}
		}
		if len(removed) == 0 {
			t.Fatalf("seed %d: nothing is removed", seed)
		}
	}
}
