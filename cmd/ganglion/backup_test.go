//go:build linux

package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/data/restic/restictest"
)

const savedApps = `
backup_target "disk" {
  repository = %q
  password   = "restic-password"
  check      = "@yearly"
}
app "db" {
  run { command = ["/bin/sh", "-c", "cd $STATE_DIR; [ -e row ] || echo first > row; exec sleep 1000"] }
  update { healthy_for = "100ms" }
  volume "data" {
    mirror {
      every     = "1h"
      max_pause = "30s"
    }
    backup {
      to       = "disk"
      schedule = "@yearly"
    }
  }
}
app "other" {
  run {
    command = ["/bin/sleep", "1000"]
    env     = { PASSWORD = "staging" }
  }
  update { healthy_for = "100ms" }
  volume "scratch" {}
}
`

// A mesh of one host backs a volume up with restic, and restores it in place and into another app.
func TestBackUpAndRestore(t *testing.T) {
	repository := restictest.Quick(t)
	mesh := startDev(t, 1)
	run := func(code int, text string, args ...string) string {
		t.Helper()
		got := command(t, mesh.env, args...)
		if got.code != code || !strings.Contains(got.out+got.errs, text) {
			t.Fatalf("ganglion %s: exit %d, want %d, and %q in\n%s%s", strings.Join(args, " "), got.code, code, text, got.out, got.errs)
		}
		return got.out
	}
	give := func(input string, args ...string) {
		t.Helper()
		if got := commandWithInput(t, mesh.env, input, args...); got.code != 0 {
			t.Fatalf("ganglion %s: %+v", strings.Join(args, " "), got)
		}
	}
	inState := func(app, script, want string) {
		t.Helper()
		run(0, want, "exec", app, "--", "/bin/sh", "-c", "cd $STATE_DIR; "+script)
	}
	give(restictest.Password, "secret", "set", "restic-password")
	give(fmt.Sprintf(savedApps, repository), "apply", "-")
	inState("db", "until [ -s row ]; do sleep 0.05; done", "")

	first := strings.Fields(run(0, "db/0: backed up to disk as ", "backup", "now", "db"))[6]
	inState("db", "echo second > row", "")
	run(0, "backed up", "backup", "now", "db")
	inState("db", "echo third > row", "")
	run(0, "in disk, ", "volume", "list")
	run(2, "declares no backup", "backup", "now", "other")

	run(2, "--yes", "backup", "restore", "db")
	run(2, "keeps the users and passwords of db", "backup", "restore", "db", "--as", "other")
	run(1, "the oldest backup of db/0", "backup", "restore", "db", "--at", "2001-01-01", "--yes")
	run(0, "other/0: has its data on h1 from backup ", "backup", "restore", "db", "--as", "other", "--yes")
	inState("other", "cat row", "second")
	inState("db", "cat row", "third")
	run(0, first, "backup", "restore", "db", "--id", first, "--yes")
	inState("db", "cat row", "first")
	kept, _ := filepath.Glob(filepath.Join(mesh.dir, "h1/data/removed/db/0-[0-9]*/state/row"))
	if len(kept) != 1 {
		t.Fatalf("removed/ has %q", kept)
	}
	if row, err := os.ReadFile(kept[0]); string(row) != "third\n" {
		t.Errorf("the replaced file has %q, %v", row, err)
	}

	give("wrong", "secret", "set", "restic-password")
	run(1, "password", "backup", "now", "db")
	run(1, "password", "backup", "restore", "db", "--yes")
	run(0, "late: ", "volume", "list", "db")
}
