package admit

import (
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

func TestBackupTargetChangesAndMissingResticCauseWarnings(t *testing.T) {
	w := statetest.NewWorld(t)
	w.Enrol("h1", "h2", "h3")
	w.Must(state.Command{PutSecret: &state.PutSecret{Name: "pw", Value: state.SecretValue{Version: 1, ID: "id"}}})
	target := func(name, repository, password string) intent.Intents {
		return intent.Intents{BackupTargets: []intent.BackupTarget{{Name: name, Repository: repository, Password: password}}}
	}
	w.Must(state.Command{PutIntents: &state.PutIntents{Intents: target("old", "b2:x", "pw")}})
	all := state.Observations{Hosts: map[string]state.HostObs{"h1": {Reported: true, DataFacts: state.DataFacts{Restic: true}}}}
	some := state.Observations{Hosts: map[string]state.HostObs{"h1": {Reported: true, DataFacts: state.DataFacts{Restic: true}}, "h2": {Reported: true}}}
	saved := intent.Intents{Apps: []intent.App{{Volumes: map[string]intent.Volume{"data": {Backup: &intent.Backup{To: "old"}}}}}}
	const keep, old = "outside the mesh", "restic key add"
	for what, c := range map[string]struct{ got, want []string }{
		"unchanged":        {BackupWarnings(target("old", "b2:x", "pw"), w.State, all), nil},
		"new":              {BackupWarnings(target("new", "b2:x", "pw"), w.State, all), []string{keep}},
		"directory":        {BackupWarnings(target("old", "/srv", "pw"), w.State, all), []string{keep, "on every host"}},
		"another password": {BackupWarnings(target("old", "b2:x", "pw2"), w.State, all), []string{keep, old}},
		"another value":    {PasswordWarnings(w.State, "pw"), []string{keep, old}},
		"another secret":   {PasswordWarnings(w.State, "other"), nil},
		"no restic":        {BackupWarnings(saved, w.State, some), []string{"not installed on h2:"}},
		"no backup":        {BackupWarnings(intent.Intents{Apps: []intent.App{{}}}, w.State, some), nil},
	} {
		if len(c.got) != len(c.want) {
			t.Errorf("%s: %q, want %q", what, c.got, c.want)
			continue
		}
		for i, want := range c.want {
			if !strings.Contains(c.got[i], want) {
				t.Errorf("%s: %q, want %q", what, c.got[i], want)
			}
		}
	}
}
