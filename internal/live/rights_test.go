package live

import (
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

func TestProgramOfALimitedTokenCannotRemoveAnAppWithABackup(t *testing.T) {
	w := statetest.NewWorld(t)
	w.Must(state.Command{PutSecret: &state.PutSecret{Name: "pw", Value: state.SecretValue{Version: 1, ID: "id"}}})
	db := statetest.NewApp("db", 1, func(a *intent.App) { a.Volumes = map[string]intent.Volume{"data": {Backup: &intent.Backup{To: "nas"}}} })
	in := intent.Intents{Apps: []intent.App{db}, BackupTargets: []intent.BackupTarget{{Name: "nas", Repository: "/nas", Password: "pw"}}}
	w.Must(state.Command{PutIntents: &state.PutIntents{Intents: in.Normalize()}})
	program := &programWorker{runner: &Runner{cfg: Config{Permit: func(api.Operator, *state.State, intent.Intents) error { return nil }}}}
	op := api.Operator{Name: "ci", Rights: topology.Rights{Can: topology.CanWrite, Apps: []string{"db"}}}
	err := program.checkAndCommit(t.Context(), w.State, op, state.PutIntents{Live: &state.LiveStep{Remove: []string{"db"}}})
	if err == nil || !strings.Contains(err.Error(), "would end its backup") {
		t.Errorf("got %v", err)
	}
}
