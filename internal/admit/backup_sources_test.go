package admit

import (
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

func TestFileLevelBackupOfADatabaseCausesAWarning(t *testing.T) {
	for _, c := range []struct {
		run  intent.Run
		path string
		want string
	}{
		{intent.Run{Image: "docker.io/library/postgres:16"}, "/data", "it names postgres"},
		{intent.Run{Command: []string{"sh", "-c", "cd x; exec /usr/sbin/mariadbd"}}, "", "it names mariadbd"},
		{intent.Run{Command: []string{"app"}}, "/var/lib/mysql", "it names mysql"},
		{intent.Run{Command: []string{"photos", "postgres://db/photos", "--redis", "${app.redis.db}", "redistribute"}}, "/uploads", ""},
	} {
		for _, files := range []bool{true, false} {
			app := intent.App{Name: "a", Run: c.run, Volumes: map[string]intent.Volume{"data": {Path: c.path, Backup: &intent.Backup{To: "nas", Files: files}}}}
			got := strings.Join(BackupWarnings(intent.Intents{Apps: []intent.App{app}}, state.New(), state.Observations{}), "\n")
			if warns := files && c.want != ""; (got != "") != warns || warns && !strings.Contains(got, c.want) {
				t.Errorf("%+v, files = %t: %q, want %q", c, files, got, c.want)
			}
		}
	}
}

func TestUnreliableBackupIsRefusedOnlyForANewOrChangedApp(t *testing.T) {
	dump := &intent.Backup{To: "nas", Dump: &intent.Dump{Command: []string{"dump"}, Restore: []string{"load"}}}
	for name, c := range map[string]struct {
		volumes map[string]intent.Volume
		refused bool
	}{
		"files of a database": {map[string]intent.Volume{"data": {Path: "/srv/mysql", Backup: &intent.Backup{To: "nas", Files: true}}}, true},
		"dump and uploads":    {map[string]intent.Volume{"data": {Backup: dump}, "up": {Path: "/srv/up"}}, true},
		"dump and a cache":    {map[string]intent.Volume{"data": {Backup: dump}, "tmp": {Path: "/srv/tmp", OnLoss: intent.OnLossEmpty}}, false},
	} {
		w := statetest.NewWorld(t)
		w.Enrol("h1")
		app := intent.App{Name: "a", Run: intent.Run{Command: []string{"app"}}, Volumes: c.volumes}
		check := func(when string, refused bool) {
			if err := CheckBackupsAreReliable([]intent.App{app}, w.State, state.Observations{}); (err != nil) != refused {
				t.Errorf("%s, %s: %v", name, when, err)
			}
		}
		check("new", c.refused)

		target := intent.BackupTarget{Name: "nas", Repository: "/srv/nas", Password: "pw"}
		w.Must(state.Command{PutSecret: &state.PutSecret{Name: "pw", Value: state.SecretValue{Version: 1, ID: "id"}}})
		stored := intent.Intents{Apps: []intent.App{app}, BackupTargets: []intent.BackupTarget{target}}
		w.Must(state.Command{PutIntents: &state.PutIntents{Intents: stored}})
		check("as stored", false)
		app.Run.Command = []string{"app", "--new"}
		check("changed", c.refused)
	}
}
