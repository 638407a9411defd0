package backups

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/data/restic"
)

func TestRepositoryCheckFailsIfTheLatestBackupIsMissing(t *testing.T) {
	w := targetWorld(t)
	w.Must(state.Command{RecordChore: &state.RecordChore{Target: "a", Repository: "/a", Kind: topology.ChoreMesh, At: 1}})
	db := func(at int) restic.Snapshot { return snapshotOf(w.State, "main", "db/0", at) }
	mesh, foreign := snapshotOf(w.State, "main", restic.MeshSubject, 1), db(20)
	foreign.MeshID = "other"

	const future, passes, lacksDB = 2e9, "<nil>", "lacks the last backup of db/0"
	for what, c := range map[string]struct {
		reported int64
		list     []restic.Snapshot
		want     string
	}{
		"it is there":               {10, []restic.Snapshot{mesh, db(10)}, passes},
		"a later one is there":      {10, []restic.Snapshot{mesh, db(20)}, passes},
		"its host's clock is ahead": {future, []restic.Snapshot{mesh, db(future)}, passes},
		"only an older one":         {10, []restic.Snapshot{mesh, db(5)}, lacksDB},
		"only one of another mesh":  {10, []restic.Snapshot{mesh, foreign}, lacksDB},
		"only a misdated one":       {10, []restic.Snapshot{mesh, db(future)}, lacksDB},
		"none of the mesh":          {10, []restic.Snapshot{db(10)}, "lacks the backups of the mesh"},
	} {
		reported := map[topology.CopyKey]time.Time{{App: "db"}: time.Unix(c.reported, 0)}
		if err := checkLastBackups(w.State, "a", reported, c.list, now); !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%s: %v, want %s", what, err, c.want)
		}
	}
}
