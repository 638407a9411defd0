package cli

import (
	"testing"

	"github.com/ganglion-mesh/ganglion/integration/virtual"
	"github.com/ganglion-mesh/ganglion/intent"
)

func TestApplyRefusesABackupThatMayBeWrong(t *testing.T) {
	withTarget(t, 1, nil, func(t *testing.T, m savedMesh) {
		files, dumped := virtual.App("files", 1), virtual.App("dumped", 1)
		files.Volumes = map[string]intent.Volume{"data": {Path: "/srv/mysql", Backup: &intent.Backup{To: "nas", Files: true}}}
		dump := &intent.Dump{Command: []string{"dump"}, Restore: []string{"load"}}
		dumped.Volumes = map[string]intent.Volume{"data": {Backup: &intent.Backup{To: "nas", Dump: dump}}, "uploads": {Path: "/srv/up"}}
		for command, code := range map[string]int{"plan -": exitFailed, "apply --yes -": exitUsage} {
			expect(t, m.Mesh, code, "looks like a database (it names mysql)", declared(t, files, "1"), command)
			expect(t, m.Mesh, code, "a restore empties them all", declared(t, dumped, "1"), command)
		}
	})
}
