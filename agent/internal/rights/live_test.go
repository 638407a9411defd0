package rights

import (
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
	"github.com/ganglion-mesh/ganglion/internal/trust"
)

func TestProgramOfALimitedTokenRemovesNeitherABackupNorAForeignApp(t *testing.T) {
	w := statetest.NewWorld(t)
	w.Must(state.Command{PutSecret: &state.PutSecret{Name: "pw", Value: state.SecretValue{Version: 1, ID: "id"}}})
	db := statetest.NewApp("db", 1, func(a *intent.App) { a.Volumes = map[string]intent.Volume{"data": {Backup: &intent.Backup{To: "nas"}}} })
	in := intent.Intents{Apps: []intent.App{db}, BackupTargets: []intent.BackupTarget{{Name: "nas", Repository: "/nas", Password: "pw"}}}
	w.Must(state.Command{PutIntents: &state.PutIntents{Intents: in.Normalize()}})

	caller := Caller{
		Peer:     trust.Peer{Role: trust.RoleToken},
		Operator: api.Operator{Name: "ci", Rights: topology.Rights{Can: topology.CanWrite, Apps: []string{"db", "web"}}},
	}
	for app, refusal := range map[string]string{"db": "would end its backup", "other": "may only", "web": ""} {
		if err := caller.CheckRemovals(w.State, []string{app}); (err == nil) != (refusal == "") || err != nil && !strings.Contains(err.Error(), refusal) {
			t.Errorf("remove %s: %v", app, err)
		}
	}
}
