package integration

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/data/restic/restictest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// A new mesh returns from the repository of an earlier release, and then checks, proves and restores its backups.
// testdata/releases/make.sh has made the stored repositories.
func TestBackupsWrittenByEarlierReleasesCanBeRestored(t *testing.T) {
	t.Parallel()
	for commit, apps := range map[string][]string{
		"0715f4f": {"mirrored"},
		"27c567b": {"mirrored", "files", "dumped"},
		"d2ffad4": {"mirrored", "files", "dumped"},
	} {
		t.Run(commit, func(t *testing.T) {
			t.Parallel()
			restoreStoredBackups(t, filepath.Join("testdata", "releases", commit, "backups.tar.gz"), apps)
		})
	}
	t.Run(string(rig.LastRelease), func(t *testing.T) {
		t.Parallel()
		restoreBackupsOfLastRelease(t)
	})
}

func restoreStoredBackups(t *testing.T, archive string, apps []string) {
	m := newSavingMesh(t, 1)
	if err := tiertest.Run(".", "tar", "-xzf", archive, "-C", m.repository); err != nil {
		t.Fatal(err)
	}
	stored := map[string][]string{}
	for _, app := range apps {
		var list []struct {
			ID string `json:"short_id"`
		}
		out := m.restic("/", "snapshots", "--no-lock", "--json", "--tag", "subject="+app+"/0")
		if err := json.Unmarshal([]byte(out), &list); err != nil || len(list) < 2 {
			t.Fatalf("the backups of %s are %s: %v", app, out, err)
		}
		stored[app] = []string{list[len(list)-2].ID, list[len(list)-1].ID}
	}

	h := m.Hosts[0]
	h.Under = []string{"unshare", "--mount", "sh", "-ec", `mount --bind "$0" /srv; exec "$@"`, m.repository} // the address of the stored target
	m.startAgent(h)
	m.recoverSecondRows(t, h, apps)
	m.restoreFirstRows(h, stored)
}

// recoverSecondRows recovers the mesh on a new host, and wants the data of each app's last backup.
func (m savingMesh) recoverSecondRows(t *testing.T, h *rig.Host, apps []string) {
	t.Helper()
	m.says(h, 0, "is recovered", "recover", "--from", m.repository, "--password-file", h.File("password", restictest.Password), "--yes")
	for _, app := range apps {
		awaitReady(t, h, app, 1)
		m.inState(h, app, "cat rows", "second")
	}
}

// restoreFirstRows checks the repository, proves the last backup of each app, and restores its first one. kept has the
// backups that keep covers by app, oldest first.
func (m savingMesh) restoreFirstRows(h *rig.Host, kept map[string][]string) {
	m.t.Helper()
	m.says(h, 0, "no errors found", "backup", "check", "--read-all")
	for app, ids := range kept {
		left := m.backups(h, app)
		for _, id := range ids {
			if !slices.ContainsFunc(left, func(b api.Backup) bool { return b.ID == id }) {
				m.t.Fatalf("the first check has removed backup %s of %s, and left %+v", id, app, left)
			}
		}
		m.says(h, 0, "the app has passed its checks", "backup", "verify", app)
		m.says(h, 0, "has its data", "backup", "restore", app, "--id", ids[0], "--yes")
		m.inState(h, app, "cat rows", "first")
	}
}

// The last release writes a repository, and is upgraded. Then its host is lost, and a new mesh returns from the
// repository as that release has left it.
func restoreBackupsOfLastRelease(t *testing.T) {
	const dump = `dump {
  command = ["sh", "-c", "cat $STATE_DIR/rows || echo none"]
  restore = ["sh", "-c", "cat >$STATE_DIR/rows"]
}`
	methods := map[string]string{"mirrored": "", "files": "files = true", "dumped": dump} // the fields of a backup block by app
	m := newSavingMesh(t, 2)
	m.Hosts[0].Binary = rig.Released(t, rig.LastRelease)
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

	m.restoreFirstRows(h, kept)
	h.Crash()

	if err := errors.Join(os.RemoveAll(m.repository), os.CopyFS(m.repository, os.DirFS(written))); err != nil {
		t.Fatal(err)
	}
	h = m.Hosts[1]
	h.StartAgent()
	m.recoverSecondRows(t, h, slices.Collect(maps.Keys(methods)))
}
