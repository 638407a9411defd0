package integration

import (
	"fmt"
	"strings"
	"testing"
)

// peersApp takes a directory. Copy N is selected while the file primaryN is there, and a load ends with its script
// "restore". The copies replicate nothing, so their files show which one has dumped or loaded.
const peersApp = `app "db" {
  count = 2
  run { command = ["sh", "-c", "echo copy$GANGLION_COPY >$STATE_DIR/rows; exec sleep 100000"] }
  update { healthy_for = "100ms" }
  port "pg" { peers = true }
  port "primary" { of = "pg" }
  check "exec" {
    command = ["sh", "-c", "test -s $STATE_DIR/rows"]
    timeout = "1m"
  }
  check "exec" {
    command = ["test", "-e", "%[1]s/primary${copy.n}"]
    every   = "1s"
    timeout = "1m"
    selects = "primary"
  }
  volume "data" {
    backup {
      to       = "disk"
      schedule = "@yearly"
      dump {
        command = ["sh", "-c", "cat $STATE_DIR/rows"]
        restore = ["sh", "-c", "cat >$STATE_DIR/loaded; . %[1]s/restore"]
      }
    }
  }
}
`

func TestClusterDumpRunsOnThePrimary(t *testing.T) {
	t.Parallel()
	m := newSavingMesh(t, 1)
	h := m.start()
	h.File("primary1", "")
	h.File("restore", "")
	h.Must("apply", h.File("db.hcl", fmt.Sprintf(peersApp, h.Dir)))
	id := strings.Fields(m.says(h, 0, "db/0: backed up to disk as ", "backup", "now", "db"))[6]

	h.File("restore", "echo 'error: no such role' >&2; exit 3")
	m.says(h, 1, "no such role (exit 3)", "backup", "restore", "db", "--id", id, "--yes")

	// With several primaries, backups go on, and the user chooses where to load one.
	h.File("restore", "")
	m.inState(h, "db/0", "test ! -e loaded", "")
	h.File("primary0", "")
	awaitOutput(t, h, "primary: 2 copies", "status")
	m.says(h, 1, "several copies of db are selected", "backup", "restore", "db", "--id", id, "--yes")
	m.says(h, 0, "its present data is saved", "backup", "restore", "db", "--id", id, "--host", h.Name, "--yes")
	m.inState(h, "db/0", "cat loaded", "copy1")
}
