//go:build linux

package cli

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/integration/virtual"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/data/restic"
	"github.com/ganglion-mesh/ganglion/internal/data/restic/restictest"
)

// savedMesh is a virtual mesh with a target that the real restic serves.
type savedMesh struct {
	*virtual.Mesh
	t    *testing.T
	repo restic.Repository
}

func withTarget(t *testing.T, hosts int, mesh *intent.MeshBackup, test func(*testing.T, savedMesh)) {
	repo := restic.Repository{Location: restictest.Quick(t), Password: restictest.Password}
	t.Setenv("PATH", restictest.HurriedPath(t))
	virtual.Run(t, virtual.Config{Hosts: hosts, Seed: 1, Uncounted: true}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		expect(t, m, 0, "", repo.Password, "secret set pw")
		target := intent.BackupTarget{Name: "nas", Repository: repo.Location, Password: "pw", Check: "@yearly", Mesh: mesh}
		m.Post("/v1/apply", api.ApplyRequest{Intents: intent.Intents{BackupTargets: []intent.BackupTarget{target}}}, nil)
		test(t, savedMesh{m, t, repo})
	})
}

// deploy applies an app of the project shop, and waits for the backup that follows its first start.
func (m savedMesh) deploy(service string, keep intent.Keep, after ...string) {
	app := virtual.App("shop-"+service, 1)
	app.Service, app.After = service, after
	app.Volumes = map[string]intent.Volume{"data": {Backup: &intent.Backup{To: "nas", Schedule: "@yearly", Keep: keep}}}
	m.Post("/v1/apply", api.ApplyRequest{Set: "shop", Intents: intent.Intents{Apps: []intent.App{app}}, Accept: []api.RiskKind{api.RiskKeptData}}, nil)
	m.AwaitReady(time.Minute, app.Name, 1)
	m.write(app.Name, "new")
	m.Await(5*time.Minute, "the first backup", func(ctx context.Context) error {
		if st, err := m.Status(ctx, app.Name); err != nil || st.Data[0].Backup.Snapshot == "" {
			return fmt.Errorf("%+v, %w", st.Data, err)
		}
		return nil
	})
}

func (m savedMesh) file(app string) string {
	return filepath.Join(m.Hosts[0].CopyDir(app+"/0"), "state/file")
}

func (m savedMesh) write(app, content string) {
	if err := errors.Join(os.MkdirAll(filepath.Dir(m.file(app)), 0o755), os.WriteFile(m.file(app), []byte(content), 0o600)); err != nil {
		m.t.Fatal(err)
	}
}

func (m savedMesh) has(app, want string) {
	m.t.Helper()
	if got, err := os.ReadFile(m.file(app)); string(got) != want {
		m.t.Errorf("%s has %q, %v; want %q", app, got, err, want)
	}
}

func (m savedMesh) snapshots(subject string) []restic.Snapshot {
	list, err := m.repo.Snapshots(m.t.Context())
	if err != nil {
		m.t.Fatal(err)
	}
	return slices.DeleteFunc(list, func(s restic.Snapshot) bool { return s.Name != subject })
}

func TestBackupsOfADeletedAppSurviveANewAppOfThatName(t *testing.T) {
	withTarget(t, 1, nil, func(t *testing.T, m savedMesh) {
		m.deploy("db", intent.Keep{Daily: 7})
		m.write("shop-db", "orders")
		expect(t, m.Mesh, 0, "backed up", "", "backup now shop/db")
		expect(t, m.Mesh, 0, "", "", "delete shop-db --yes")
		m.deploy("db", intent.Keep{Daily: 7})
		expect(t, m.Mesh, 0, "no errors", "", "backup check")
		left := m.snapshots("shop-db/0")
		if len(left) != 2 {
			t.Fatalf("want the last backup of each app: %+v", left)
		}
		expect(t, m.Mesh, exitUsage, "--id "+left[0].ID+" (before)", "", "backup restore shop-db --yes")
		req := api.RecoverRequest{Backup: &api.BackupChoice{}}
		_, ofCopy := clientOf(m.Mesh).Recover(t.Context(), "shop-db", req)
		_, ofSet := clientOf(m.Mesh).PlanSetRestore(t.Context(), client.SetRestoreRequest{Set: "shop"})
		for way, err := range map[string]error{"Go": ofCopy, "Go, a set": ofSet, "HTTP": m.Hosts[0].Post(t.Context(), "/v1/apps/shop-db/recover", nil, req, nil)} {
			if !isCode(err, api.CodeInvalid) || !strings.Contains(err.Error(), "--id "+left[0].ID+" (before)") {
				t.Errorf("%s: %v", way, err)
			}
		}

		var out bytes.Buffer
		c := &cli{
			in: strings.NewReader("2\ny\n"), out: &out, errs: &out, interactive: true,
			env: func(string) (string, bool) { return "", false }, agent: m.Hosts[0].Client,
		}
		if code := c.run(t.Context(), []string{"backup", "restore", "shop-db"}); code != 0 || !strings.Contains(out.String(), "2  "+left[0].ID) {
			t.Errorf("exit %d: %s", code, &out)
		}
		m.has("shop-db", "orders")

		// The restored data is now the default, although the empty backup is later.
		m.write("shop-db", "damaged")
		expect(t, m.Mesh, 0, "takes it with --id "+left[1].ID, "", "backup restore shop-db --yes")
		m.has("shop-db", "orders")
	})
}

func TestProjectIsRestoredFromConsistentBackups(t *testing.T) {
	withTarget(t, 1, nil, func(t *testing.T, m savedMesh) {
		m.deploy("sql", intent.Keep{})
		m.deploy("app", intent.Keep{}, "shop-sql") // by name it would be first
		m.write("shop-sql", "row 1")
		m.write("shop-app", "file 1")
		expect(t, m.Mesh, exitUsage, "has to wait", "", "backup now shop --detach")
		expect(t, m.Mesh, 0, "shop-app/0: backed up", "", "backup now shop")
		m.write("shop-sql", "row 2")
		m.write("shop-app", "file 2")
		expect(t, m.Mesh, 0, "backed up", "", "backup now shop/sql")

		expect(t, m.Mesh, exitUsage, "name the app", "", "backup restore shop --id 0123abcd")
		expect(t, m.Mesh, 0, "may name files that the backup of shop-app/0 lacks", "", "backup restore shop --yes")
		m.has("shop-sql", "row 1")
		m.has("shop-app", "file 1")
		expect(t, m.Mesh, 0, "shop-app/0: has its data", "", "backup restore shop/sql --as shop/app --yes")
		m.has("shop-app", "row 2")
	})
}

// The apps are one group, and have no mirror. So on another host each waits for the data of the other.
func TestProjectIsRestoredAfterTheLossOfItsHost(t *testing.T) {
	withTarget(t, 3, nil, func(t *testing.T, m savedMesh) {
		saved := &intent.Backup{To: "nas", Schedule: "@yearly", Files: true}
		db, web, worker := virtual.App("db", 1), virtual.App("web", 2), virtual.App("worker", 1)
		db.Volumes, db.Place = map[string]intent.Volume{"data": {Backup: saved}}, intent.Place{With: []string{"web"}}
		web.Volumes, web.After = map[string]intent.Volume{"up": {Path: "/srv/up", Shared: true, Backup: saved}}, []string{"db"}
		worker.Volumes = map[string]intent.Volume{"up": {Path: "/srv/up", From: "web"}}
		web.Run.User, worker.Run.User = "www", "www"
		m.Post("/v1/apply", api.ApplyRequest{Set: "shop", Intents: intent.Intents{Apps: []intent.App{db, web, worker}}}, nil)
		m.AwaitReady(time.Minute, "web", 2)
		home := m.Host(m.History().Running("db")[0].Host)
		files := map[string]string{"db/0": "state/row", "web/0": "volumes/up/file"}
		for id, name := range files {
			path := filepath.Join(home.CopyDir(id), name)
			if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, nil, 0o600)); err != nil {
				t.Fatal(err)
			}
		}
		expect(t, m.Mesh, 0, "web/0: backed up", "", "backup now shop")
		home.Crash()
		virtual.Sleep(time.Minute)
		expect(t, m.Mesh, 0, "db/0: has its data", "", "backup restore shop --yes")
		m.AwaitReady(time.Minute, "worker", 1)
		st, err := m.Status(t.Context(), "db")
		if err != nil {
			t.Fatal(err)
		}
		for id, name := range files {
			if _, err := os.Stat(filepath.Join(m.Host(st.Data[0].Host).CopyDir(id), name)); err != nil || st.Data[0].Host == home.Name {
				t.Errorf("%s on %s: %v", id, st.Data[0].Host, err)
			}
		}
	})
}

func TestMeshStateIsBackedUpAfterAChange(t *testing.T) {
	withTarget(t, 1, &intent.MeshBackup{Schedule: "@yearly", Keep: intent.Keep{Last: 1}}, func(t *testing.T, m savedMesh) {
		after := func(what string, wait time.Duration, want int) {
			t.Helper()
			virtual.Sleep(wait)
			if got := m.snapshots(restic.MeshSubject); len(got) != want {
				t.Fatalf("%s: want %d backups: %+v", what, want, got)
			}
		}
		after("the new target", 3*time.Minute, 1)
		for count := range 3 {
			m.Apply(virtual.App("web", count+1))
		}
		after("three applies", 15*time.Second, 2)
		expect(t, m.Mesh, 0, "", "", "secret generate key")
		after("a new secret", 75*time.Second, 3)
		m.Hosts[0].Stop()
		m.Hosts[0].Start()
		after("a new leader of an idle mesh", 5*time.Minute, 3)
		expect(t, m.Mesh, 0, "the mesh: backed up to nas", "", "backup mesh")
		expect(t, m.Mesh, 0, "no errors", "", "backup check")
		after("the command, and a check", 0, 4)
	})
}

func TestKeyOfBackedUpDataIsATroubleUntilTheMeshIsBackedUp(t *testing.T) {
	withTarget(t, 1, nil, func(t *testing.T, m savedMesh) {
		m.deploy("db", intent.Keep{})
		expect(t, m.Mesh, 0, "", "", "secret generate key --replace")
		expect(t, m.Mesh, 0, "", "", "status --check=warning")

		web := virtual.App("web", 0)
		web.Secrets = map[string]intent.Secret{"key": {}}
		m.Apply(web)
		expect(t, m.Mesh, 1, "No backup has the secret key.", "", "status --check=warning")

		target := intent.BackupTarget{Name: "nas", Repository: m.repo.Location, Password: "pw", Check: "@yearly", Mesh: &intent.MeshBackup{}}
		m.Post("/v1/apply", api.ApplyRequest{Intents: intent.Intents{BackupTargets: []intent.BackupTarget{target}}}, nil)
		expect(t, m.Mesh, 0, "", "", "backup mesh")
		expect(t, m.Mesh, 0, "", "", "status --check=warning")
	})
}
