package state_test

import (
	"strings"
	"testing"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

func TestSecretsThatBackedUpDataMayNeedAreMissingWithoutABackupOfTheMesh(t *testing.T) {
	w := NewWorld(t)
	w.Must(Command{SetLevel: &RaiseFeatureLevel{Level: Level}})
	for name, v := range map[string]SecretValue{
		"password": {}, "typed": {}, "unrelated": {}, "from-file": {Declared: true}, "generated": {Generated: true}, "unused": {Generated: true},
	} {
		v.Version, v.ID = 1, name
		w.Must(Command{PutSecret: &PutSecret{Name: name, Value: v}})
	}
	db, web := appOfSize("db", 1), appOfSize("web", 1)
	db.Secrets = map[string]intent.Secret{"typed": {Version: 1}, "from-file": {Version: 1}}
	web.Secrets = map[string]intent.Secret{"generated": {Version: 1}, "unrelated": {Version: 1}}
	targets := []intent.BackupTarget{{Name: "disk", Repository: "/backups", Password: "password"}}
	expect := func(when, want string) {
		t.Helper()
		w.Must(Command{PutIntents: &PutIntents{Intents: intent.Intents{Apps: []intent.App{db, web}, BackupTargets: targets}.Normalize()}})
		if got := strings.Join(SecretsMissingFromBackups(w.State), " "); got != want {
			t.Errorf("%s: %q, want %q", when, got, want)
		}
	}

	expect("without a backup of data", "")
	db.Volumes = map[string]intent.Volume{"data": {Backup: &intent.Backup{To: "disk"}}}
	expect("with a backup of data", "generated typed")
	targets = append(targets, intent.BackupTarget{Name: "safe", Repository: "/safe", Password: "password", Mesh: &intent.MeshBackup{}})
	expect("with a backup of the mesh in another target", "")
}
