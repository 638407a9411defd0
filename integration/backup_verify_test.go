//go:build linux

package integration

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/integration/images"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/data/restic/restictest"
)

func (m savingMesh) noScratchIsLeft(h *rig.Host) {
	m.t.Helper()
	for _, pattern := range []string{"apps/*/5?????", "scratch/*.15?????", "removed/*", "proof-image"} {
		if left, _ := filepath.Glob(filepath.Join(h.DataDir(), pattern)); len(left) > 0 {
			m.t.Errorf("the proofs have left %q", left)
		}
	}
}

// The scratch copy of a program of the host runs beside the real one, with the same socket and port.
func TestVerifyBackupOfPostgreSQL(t *testing.T) {
	t.Parallel()
	found, _ := filepath.Glob("/usr/lib/postgresql/*/bin/postgres")
	if len(found) == 0 {
		t.Skip("needs PostgreSQL: make deps installs it")
	}
	const verify = `
verify { command = ["psql", "-c", "SELECT 1 / count(*) FROM orders; DROP TABLE orders"] }`
	m, recipe := newSavingMesh(t, 1), restictest.CookbookDump(t, "pg_dump")
	declared := func(dump string) string {
		return fmt.Sprintf(dumpedApp, "db", fmt.Sprintf(postgresFields, filepath.Dir(found[0]), 32), dump+verify)
	}
	h := m.start(declared(recipe))

	h.Must("backup", "now", "db")
	m.says(h, 1, `relation "orders" does not exist`, "backup", "verify", "db")
	m.says(h, 1, "did not pass the proof", "status", "--check")

	m.inState(h, "db", `psql -c "CREATE TABLE orders AS SELECT generate_series(1, 50000)"`, "")
	h.Must("backup", "now", "db")
	m.says(h, 0, "the app has passed its checks", "backup", "verify", "db")
	m.says(h, 0, ", restored in ", "volume", "list")
	h.Must("status", "--check")
	m.inState(h, "db", `psql -Atc "SELECT count(*) FROM orders"`, "50000")

	_, restore, _ := strings.Cut(recipe, "restore =")
	h.Must("apply", h.File("cut.hcl", declared("dump {\ncommand = [\"sh\", \"-c\", \"pg_dumpall --clean --if-exists | head -n 20000\"]\nrestore ="+restore)))
	h.Must("backup", "now", "db")
	m.says(h, 1, "load the dump", "backup", "verify", "db")
	m.noScratchIsLeft(h)
}

// uploadsApp takes an image, a directory of the host, and the command of its proof.
const uploadsApp = `app "site" {
  run {
    image   = %q
    network = "own"
  }
  port "http" { static = 80 }
  check "tcp" {}
  mount "/host" { host = %q }
  update { healthy_for = "100ms" }
  volume "uploads" {
    path = "/srv/uploads"
    backup {
      to       = "disk"
      schedule = "@yearly"
      files    = true
      verify { command = ["bash", "-ec", %q] }
    }
  }
}
`

// The command of the proof tries to leave the scratch copy. Then a file returns from the backup, and a
// damaged pack fails the check and the proof.
func TestVerifyAndRestoreFilesOfAContainerBackup(t *testing.T) {
	t.Parallel()
	m, image := newSavingMesh(t, 2), images.Archive(t, "nginx")
	shared := filepath.Join(filepath.Dir(m.Hosts[0].Dir), "shared")
	if err := os.Mkdir(shared, 0o777); err != nil {
		t.Fatal(err)
	}
	for _, h := range m.Hosts {
		h.Flags = []string{"--host-paths", shared}
	}
	agent := m.Hosts[0].Addr
	if host, _, err := net.SplitHostPort(agent); err == nil {
		agent = host
	}
	leave := fmt.Sprintf(`grep -q cat /srv/uploads/2026/photo; test "$(ls /sys/class/net)" = lo
		(: >/dev/tcp/%s/7946) 2>&1 | grep -q unreachable; touch /host/file 2>&1 | grep -q Read-only`, agent)
	h := m.start(fmt.Sprintf(uploadsApp, image, shared, leave))
	other := m.join()
	h.Must("exec", "site", "--", "sh", "-ec", "cd /srv/uploads; mkdir 2026; echo cat >2026/photo; ln -s photo 2026/link; head -c 300000 /dev/urandom >film")
	h.Must("backup", "now", "site")
	m.says(h, 0, "the app has passed its checks", "backup", "verify", "site")
	m.noScratchIsLeft(other)

	laptop := t.TempDir()
	h.Must("exec", "site", "--", "rm", "-r", "/srv/uploads/2026")
	m.says(other, 0, " uploads/2026/photo\n", "backup", "files", "site")
	other.Must("backup", "cp", "site:uploads/2026", laptop)
	other.Must("backup", "cp", "site:/srv/uploads/2026/photo", laptop+"/one")
	for _, name := range []string{"2026/link", "one"} {
		if content, err := os.ReadFile(filepath.Join(laptop, name)); string(content) != "cat\n" {
			t.Errorf("%s has %q: %v", name, content, err)
		}
	}
	m.says(other, 1, "has no uploads/2027", "backup", "cp", "site:uploads/2027", laptop)

	m.says(h, 0, "would remove no backup", "backup", "check", "--dry-run")
	m.says(h, 0, "all of its data; it has the last backup of 1 copy", "backup", "check", "--read-all")
	packs, _ := filepath.Glob(filepath.Join(m.repository, "data/*/*"))
	for _, path := range packs {
		if content, _ := os.ReadFile(path); len(content) > 300000 {
			content[len(content)/2]++
			if err := os.WriteFile(path, content, 0o600); err != nil {
				t.Fatal(err)
			}
		}
	}
	m.says(h, 1, "backup target disk", "backup", "check", "--read-all")
	m.says(h, 1, "restore from", "backup", "verify", "site")
	m.says(other, 1, "backup target disk", "backup", "cp", "site:uploads/film", laptop)
	if _, err := os.Stat(laptop + "/film"); err == nil {
		t.Error("a damaged file was kept")
	}
}

// The files of a backup belong to the copy's user, and those of a mirror to root. The scratch copy has to own both,
// and to get the USER and a HOME as the real copy does.
func TestVerifyBackupOfPrivateFiles(t *testing.T) {
	t.Parallel()
	const run = `run { command = ["sleep", "100000"] }`
	const verify = `verify { command = ["sh", "-ec", "test $USER = gl-$GANGLION_APP; touch $HOME/cache; cd $STATE_DIR/private; grep -q saved rows; echo proved >rows"] }`
	m := newSavingMesh(t, 1)
	h := m.start(withLongPause(fmt.Sprintf(dumpedApp, "mirrored", run, verify)), fmt.Sprintf(dumpedApp, "files", run, "files = true\n"+verify))
	for _, app := range []string{"mirrored", "files"} {
		m.inState(h, app, "umask 077; mkdir private; echo saved >private/rows", "")
		h.Must("backup", "now", app)
		m.says(h, 0, "the app has passed its checks", "backup", "verify", app)
		m.inState(h, app, "cat private/rows", "saved")
	}
}
