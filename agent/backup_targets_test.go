package agent

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/data/restic"
	"github.com/ganglion-mesh/ganglion/internal/data/restic/restictest"
	"github.com/ganglion-mesh/ganglion/internal/lib/hidden"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

// rarely is a schedule that does not come during a test.
func rarely() string { return fmt.Sprintf("0 0 1 %d *", (time.Now().Month()+5)%12+1) }

// targetHost starts a mesh of one host, with the password of a target.
func targetHost(t *testing.T, password string) (*host, *client.Client) {
	t.Helper()
	h := startHost(t, "h1", nil)
	h.init(t)
	c := client.New(hidden.With(client.Config{}, h.Client))
	setPassword(t, c, password)
	return h, c
}

func setPassword(t *testing.T, c *client.Client, password string) {
	t.Helper()
	if _, err := c.SetSecret(t.Context(), "pw", api.SetSecretRequest{Value: []byte(password)}); err != nil {
		t.Fatal(err)
	}
}

func (h *host) declareTarget(t *testing.T, target intent.BackupTarget, apps ...intent.App) {
	t.Helper()
	in := intent.Intents{BackupTargets: []intent.BackupTarget{target}, Apps: apps}
	if err := h.Post(t.Context(), "/v1/apply", nil, api.ApplyRequest{Intents: in}, nil); err != nil {
		t.Fatal(err)
	}
}

// awaitChores waits until each chore has failed with why, or has succeeded if why is empty.
func awaitChores(t *testing.T, c *client.Client, why string) {
	t.Helper()
	waittest.For(t, "the chores end", func() error {
		m, err := c.Mesh(t.Context())
		if len(m.BackupChores) == 0 || slices.ContainsFunc(m.BackupChores, func(x api.BackupChore) bool {
			return x.Running || x.Tried.IsZero() || x.Trouble() != (why != "") || !strings.Contains(x.Why, why)
		}) {
			return fmt.Errorf("%+v, %w", m.BackupChores, err)
		}
		return nil
	})
}

func TestRepositoryCheckPrunesOldBackups(t *testing.T) {
	t.Parallel()
	repo := restic.Repository{Location: restictest.Quick(t), Password: restictest.Password}
	files := t.TempDir()
	if err := os.Mkdir(filepath.Join(files, "state"), 0o700); err != nil {
		t.Fatal(err)
	}
	h, c := targetHost(t, "another password")
	mesh, err := c.Mesh(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	var ids []string
	for _, name := range []string{"db/0", "db/0", "gone/0"} {
		made, err := repo.Backup(t.Context(), restic.Backup{
			BackupSource: restic.BackupSource{Mesh: "test", Name: name}, Labels: restic.Labels{MeshID: mesh.ID}, Dir: files, Paths: []string{"state"},
		})
		if err != nil {
			t.Fatal(err)
		}
		ids = append(ids, made.ID)
	}
	db := sleeper("db", 0)
	db.Volumes = map[string]intent.Volume{"data": {Backup: &intent.Backup{To: "nas", Keep: intent.Keep{Last: 1}}}}
	h.declareTarget(t, intent.BackupTarget{Name: "nas", Repository: repo.Location, Password: "pw", Check: rarely()}, db)
	awaitChores(t, c, "the password is wrong")
	setPassword(t, c, repo.Password)
	awaitChores(t, c, "")

	if chore, err := c.CheckBackupTarget(t.Context(), "nas", api.CheckRequest{}); err != nil || chore.Why != "" || chore.Successes != 2 {
		t.Fatalf("check: %+v, %v", chore, err)
	}
	list, err := c.Backups(t.Context(), api.BackupQuery{})
	if err != nil || !slices.EqualFunc(list.Backups, ids[1:], func(b api.Backup, id string) bool { return b.ID == id }) || len(list.Targets[0].Chores) != 1 {
		t.Errorf("of %v these are left: %+v, %v", ids, list, err)
	}
	var seen api.Backups
	err = h.login(t, operatorToken("ann", topology.CanRead, "db")).at(t, h).Get(t.Context(), "/v1/backups", nil, &seen)
	if err != nil || len(seen.Backups) != 1 || seen.Backups[0].ID != ids[1] || len(seen.Targets[0].Chores) > 0 {
		t.Errorf("the operator of db sees %+v, %v", seen, err)
	}

	// A repository that has vanished is not initialised again.
	if err := os.Remove(filepath.Join(repo.Location, "config")); err != nil {
		t.Fatal(err)
	}
	if chore, err := c.CheckBackupTarget(t.Context(), "nas", api.CheckRequest{}); err != nil || !strings.Contains(chore.Why, "there is no repository") {
		t.Errorf("check without a repository: %+v, %v", chore, err)
	}
}

func TestStalledBackupDoesNotBlockOtherTargets(t *testing.T) {
	t.Parallel()
	stalled, sound := restictest.Quick(t), restictest.Quick(t)
	pipe := filepath.Join(stalled, "index", strings.Repeat("0", 64)) // a backup waits for ever to read it
	if err := syscall.Mkfifo(pipe, 0o600); err != nil {
		t.Fatal(err)
	}
	h, _ := targetHost(t, restictest.Password)
	declare := func(name, repository string) {
		app := sleeper(name, 1)
		app.Volumes = map[string]intent.Volume{"data": {Backup: &intent.Backup{To: name, Schedule: rarely(), Files: true}}}
		h.declareTarget(t, intent.BackupTarget{Name: name, Repository: repository, Password: "pw", Check: rarely()}, app)
	}
	declare("stalled", stalled)
	waittest.For(t, "the backup to open the pipe", func() error {
		f, err := os.OpenFile(pipe, os.O_WRONLY|syscall.O_NONBLOCK, 0)
		t.Cleanup(func() { f.Close() })
		return err
	})
	declare("sound", sound)
	waittest.Until(t, "a backup in the other target", func() bool {
		made, _ := os.ReadDir(filepath.Join(sound, "snapshots"))
		return len(made) > 0
	})
}

func TestLostMeshReturnsFromItsBackup(t *testing.T) {
	t.Parallel()
	target := intent.BackupTarget{Name: "nas", Repository: restictest.Quick(t), Password: "pw", Check: rarely(), Mesh: &intent.MeshBackup{Schedule: rarely()}}
	old, c := targetHost(t, restictest.Password)
	data, digest := makePackage(t, map[string]string{"run": "#!/bin/sh\nexec sleep 1000\n"})
	old.push(t, data, digest)
	old.apply(t, packaged("web", 1, digest))
	request := api.ApplyRequest{Intents: intent.Intents{BackupTargets: []intent.BackupTarget{target}}}
	ann := old.login(t, operatorToken("ann", topology.CanWrite)).at(t, old)
	failsWith(t, ann.Post(t.Context(), "/v1/apply", nil, request, nil), api.CodeDenied, "keys of the mesh")
	old.declareTarget(t, target)
	if err := ann.Post(t.Context(), "/v1/apply", nil, request, nil); err != nil {
		t.Errorf("an operator applies the unchanged target: %v", err)
	}
	awaitChores(t, c, "")
	if left, err := os.ReadDir(filepath.Join(old.cfg.DataDir, dirMeshBackup)); err != nil || len(left) > 0 {
		t.Errorf("the keys stay on disk: %v, %v", left, err)
	}
	old.stop(t)

	saved := t.TempDir()
	plain := exec.CommandContext(t.Context(), "restic", "--no-cache", "restore", "latest", "--host", "test/mesh", "--target", saved)
	plain.Env = []string{"RESTIC_REPOSITORY=" + target.Repository, "RESTIC_PASSWORD=" + restictest.Password}
	if out, err := plain.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	file, err := os.ReadFile(filepath.Join(saved, "mesh.snap"))
	if err != nil {
		t.Fatal(err)
	}
	h := startHost(t, "h2", nil)
	h.init(t)
	c = client.New(hidden.With(client.Config{}, h.Client))
	if n, err := c.RestorePackages(t.Context(), filepath.Join(saved, "packages")); n != 1 || err != nil {
		t.Fatalf("%d packages, %v", n, err)
	}
	if _, err := c.Restore(t.Context(), bytes.NewReader(file), client.RestoreOptions{NewMesh: true}); err != nil {
		t.Fatal(err)
	}
	h.awaitReady(t, "web", 1)
	awaitChores(t, c, "") // with the restored password
}
