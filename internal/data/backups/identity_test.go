package backups

import (
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// The log of release 0.3 has checks of a repository, but not its id.
func TestOlderBackupTargetGetsItsRepositoryID(t *testing.T) {
	w := targetWorld(t)
	for _, step := range []struct {
		cmd   state.Command
		needs bool
	}{
		{state.Command{RecordChore: &state.RecordChore{Target: "a", Repository: "/a", Kind: topology.ChoreCheck, At: 1}}, true},
		{state.Command{RecordChore: &state.RecordChore{Target: "a", Repository: "/a", Kind: topology.ChoreCheck, At: 2, Why: "it is not mounted"}}, false},
		{state.Command{RecordChore: &state.RecordChore{Target: "a", Repository: "/a", Kind: topology.ChoreCheck, At: 3}}, true},
		{state.Command{RecordRepository: &state.SetBackupRepositoryID{Target: "a", Repository: "/a", ID: strings.Repeat("a", 64)}}, false},
	} {
		w.Must(step.cmd)
		if target, _ := w.State.BackupTarget("a"); needsRepositoryID(target) != step.needs {
			t.Errorf("%+v needs an id: want %t", target, step.needs)
		}
	}
}
