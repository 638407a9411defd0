package integration

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/data/restic/restictest"
)

// An earlier release writes a repository, and is upgraded. Then its host is lost, and a new mesh returns from the
// repository as that release has left it.
func TestBackupsWrittenByEarlierReleasesCanBeRestored(t *testing.T) {
	t.Parallel()
	const dump = `dump {
  command = ["sh", "-c", "cat $STATE_DIR/rows || echo none"]
  restore = ["sh", "-c", "cat >$STATE_DIR/rows"]
}`
	for release, methods := range map[rig.Release]map[string]string{
		rig.Level7Release: {"mirrored": ""},
		rig.Level8Release: {"mirrored": "", "files": "files = true", "dumped": dump},
		rig.LastRelease:   {"mirrored": "", "files": "files = true", "dumped": dump},
	} {
		t.Run(string(release), func(t *testing.T) {
			t.Parallel()
			restoreBackupsOf(t, release, methods)
		})
	}
}

// restoreBackupsOf takes the fields of a backup block by the name of its app.
func restoreBackupsOf(t *testing.T, release rig.Release, methods map[string]string) {
	m := newSavingMesh(t, 2)
	m.Hosts[0].Binary = rig.Released(t, release)
	var apps []string
	for app, method := range methods {
		text := fmt.Sprintf(dumpedApp, app, `run { command = ["sleep", "100000"] }`, "keep { last = 2 }\n"+method)
		if method == "" {
			text = withLongPause(text)
		}
		apps = append(apps, text)
	}
	h := m.start(apps...)

	kept := map[string][]string{} // the backups that keep covers, oldest first
	for app := range methods {
		for _, row := range []string{"first", "second"} {
			m.inState(h, app, "echo "+row+" >rows; chmod 600 rows", "")
			kept[app] = append(kept[app], strings.Fields(m.says(h, 0, "backed up to disk as ", "backup", "now", app))[6])
		}
	}
	m.awaitBackupOfMesh(h)
	h.StopAgent()
	m.restic("/", "unlock", "--remove-all") // the stop may have interrupted a backup of the mesh
	written := t.TempDir()
	if err := os.CopyFS(written, os.DirFS(m.repository)); err != nil {
		t.Fatal(err)
	}

	h.Binary = rig.Binary(t)
	h.StartAgent()
	for app := range methods {
		awaitReady(t, h, app, 1)
	}

	m.says(h, 0, "no errors found", "backup", "check", "--read-all")
	for app := range methods {
		left := m.backups(h, app)
		for _, id := range kept[app] {
			if !slices.ContainsFunc(left, func(b api.Backup) bool { return b.ID == id }) {
				t.Fatalf("the first check has removed backup %s of %s, and left %+v", id, app, left)
			}
		}
		m.says(h, 0, "the app has passed its checks", "backup", "verify", app)
		m.says(h, 0, "has its data", "backup", "restore", app, "--id", kept[app][0], "--yes")
		m.inState(h, app, "cat rows", "first")
	}
	h.Crash()

	if err := errors.Join(os.RemoveAll(m.repository), os.CopyFS(m.repository, os.DirFS(written))); err != nil {
		t.Fatal(err)
	}
	h = m.Hosts[1]
	h.StartAgent()
	m.says(h, 0, "is recovered", "recover", "--from", m.repository, "--password-file", h.File("password", restictest.Password), "--yes")
	for app := range methods {
		awaitReady(t, h, app, 1)
		m.inState(h, app, "cat rows", "second")
	}
}
