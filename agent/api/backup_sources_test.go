package api

import (
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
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
			got := strings.Join(BackupWarnings(intent.Intents{Apps: []intent.App{app}}, topology.New(), topology.Observations{}), "\n")
			if warns := files && c.want != ""; (got != "") != warns || warns && !strings.Contains(got, c.want) {
				t.Errorf("%+v, files = %t: %q, want %q", c, files, got, c.want)
			}
		}
	}
}
