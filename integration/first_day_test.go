package integration

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/data/restic"
	"github.com/ganglion-mesh/ganglion/internal/data/restic/restictest"
)

// firstDayShop has a database that opens only with its first password, and an app that needs it.
const firstDayShop = `
app "shop-sql" {
  run { command = ["/bin/sh", "-c", "cd $STATE_DIR; [ -e password ] || echo $PASSWORD >password; [ $(cat password) = $PASSWORD ] && exec sleep 100000"] }
  secret "shop-password" { env = "PASSWORD" }
  update { healthy_for = "100ms" }
  volume "data" {
    ` + lostBackup + `
  }
}
app "shop-app" {
  after = ["shop-sql"]
  run { command = ["/bin/sh", "-c", "touch $STATE_DIR/.keep; exec sleep 100000"] }
  update { healthy_for = "100ms" }
  volume "uploads" {
    ` + lostBackup + `
  }
}
app "shop-worker" {
  run { command = ["/bin/sleep", "100000"] }
  secret "shop-password" { env = "PASSWORD" }
  update { healthy_for = "100ms" }
}
`

// TestProjectIsRestoredAfterAHostLossRightAfterDeploy deploys a project after the scheduled backup of the mesh, backs it up
// while it takes orders, and destroys its host at once.
func TestProjectIsRestoredAfterAHostLossRightAfterDeploy(t *testing.T) {
	t.Parallel()
	repository := restictest.Quick(t)
	old := rig.New(t, 1)
	old.Start()
	h := old.Hosts[0]
	in := func(app, script string) string {
		return h.Must("exec", app, "--", "sh", "-c", "cd $STATE_DIR; "+script)
	}
	if out, err := setSecret(t, h, "restic-password", restictest.Password); err != nil {
		t.Fatal(out, err)
	}
	h.Must("apply", h.File("target.hcl", fmt.Sprintf(lostTarget, repository)))
	h.Must("backup", "mesh")
	h.Must("secret", "generate", "shop-password")
	h.Must("apply", "--set", "shop", h.File("shop.hcl", firstDayShop))
	password := in("shop-worker", "echo $PASSWORD")

	// An order is a file, and then its row. Both directories are taken from the copies.
	rows, files := strings.TrimSpace(in("shop-sql", "pwd")), strings.TrimSpace(in("shop-app", "pwd"))
	orders := h.Start(nil, "orders.log", "sh", "-c", `n=0; while n=$((n+1)); do : >"$1/$n"; echo $n >>"$0/rows"; sleep 0.1; done`, rows, files)
	in("shop-sql", "until [ -s rows ]; do sleep 0.05; done")
	if out := h.Must("backup", "now", "shop"); strings.Count(out, "backed up to disk") != 3 {
		t.Errorf("want two volumes and the mesh:\n%s", out)
	}
	if err := orders.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	h.Crash()

	recoverAll := func() (out, errs string, code int) {
		h = rig.New(t, 1).Hosts[0]
		h.StartAgent()
		return h.CLI("recover", "--from", repository, "--password-file", h.File("password", restictest.Password), "--yes")
	}
	out, errs, code := recoverAll()
	if code != 0 || !strings.Contains(out, "is recovered") || strings.Contains(errs, "warning") {
		t.Fatalf("exit %d:\n%s%s", code, out, errs)
	}
	for _, app := range []string{"shop-sql", "shop-app", "shop-worker"} {
		awaitReady(t, h, app, 1)
	}
	if got := in("shop-worker", "echo $PASSWORD"); got != password || in("shop-sql", "cat password") != password {
		t.Error("the generated password is not back")
	}
	back, uploads := strings.Fields(in("shop-sql", "cat rows")), "\n"+in("shop-app", "ls")
	if len(back) == 0 {
		t.Error("no order is back")
	}
	for _, row := range back {
		if !strings.Contains(uploads, "\n"+row+"\n") {
			t.Errorf("order %s has no file", row)
		}
	}

	// With only the first backup of the mesh, the command fails and names the data.
	h.Crash()
	repo := restic.Repository{Location: repository, Password: restictest.Password}
	list, err := repo.Snapshots(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range slices.DeleteFunc(list, func(s restic.Snapshot) bool { return s.Name != restic.MeshSubject })[1:] {
		file, _ := filepath.Glob(filepath.Join(repository, "snapshots", s.ID+"*")) // the crash may have left a lock
		if err := os.Remove(file[0]); err != nil {
			t.Fatal(err)
		}
	}
	if out, errs, code = recoverAll(); code != 1 || strings.Contains(out, "is recovered") || !strings.Contains(errs, "shop-app/0, shop-sql/0 did not return") {
		t.Errorf("exit %d:\n%s%s", code, out, errs)
	}
}
