//go:build linux

package cli

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/integration/virtual"
	"github.com/ganglion-mesh/ganglion/internal/data/restic"
	"github.com/ganglion-mesh/ganglion/internal/data/restic/restictest"
)

func TestComposeFileDeclaresItsBackup(t *testing.T) {
	repo := restic.Repository{Location: restictest.Quick(t), Password: restictest.Password}
	t.Setenv("PATH", restictest.HurriedPath(t))
	projectMesh(t, virtual.Config{Hosts: 1, Seed: 1, Uncounted: true}, func(t *testing.T, m *virtual.Mesh) {
		file := func(backup string) string {
			return composeDir(t, "shop", dbOf("a")+dataVolume+"x-ganglion:\n  backup_target:\n    nas: {repository: '"+
				repo.Location+"', password: pw, check: '@yearly'}\n"+backup)
		}
		saved := file("  backup: {to: nas, schedule: '@yearly', files: true}\n")
		expect(t, m, exitFailed, "ganglion secret set pw", "", "apply "+saved)
		expect(t, m, 0, "", repo.Password, "secret set pw")
		expect(t, m, 0, "+ backup_target shop-nas", "", "apply "+saved)
		m.Await(5*time.Minute, "the first backup", func(ctx context.Context) error {
			if st, err := m.Status(ctx, "shop-db"); err != nil || st.Data[0].Backup.Snapshot == "" {
				return fmt.Errorf("%+v, %w", st.Data, err)
			}
			return nil
		})
		expect(t, m, 0, "nothing to change", "", "apply --prune "+saved)
		expect(t, m, 0, "nothing to change", "", "apply --prune "+file(""))

		order := filepath.Join(m.Hosts[0].CopyDir("shop-db/0"), "volumes/data/order")
		if err := os.WriteFile(order, []byte("17"), 0o600); err != nil {
			t.Fatal(err)
		}
		expect(t, m, 0, "backed up", "", "backup now shop")
		if err := os.Remove(order); err != nil {
			t.Fatal(err)
		}
		expect(t, m, 0, "", "", "backup restore shop --yes")
		if got, err := os.ReadFile(order); string(got) != "17" {
			t.Errorf("the restored file has %q, %v", got, err)
		}
		expect(t, m, 1, "say --accept backup-ends", "", "apply "+file("  backup: false\n"))
		expect(t, m, 0, "loses its backup", "", "apply --accept backup-ends "+file("  backup: false\n"))
	})
}

func TestABackupThatLeavesOutDataOfItsProjectFails(t *testing.T) {
	repo := restic.Repository{Location: restictest.Quick(t), Password: restictest.Password}
	t.Setenv("PATH", restictest.HurriedPath(t))
	uploads := t.TempDir()
	projectMesh(t, virtual.Config{Hosts: 1, Seed: 1, Uncounted: true, HostPaths: map[string][]string{"h1": {uploads}}}, func(t *testing.T, m *virtual.Mesh) {
		file := func(keys string) string {
			web := service("web", "volumes: ['"+uploads+":/uploads']"+keys)
			return composeDir(t, "shop", dbOf("a")+web+dataVolume+"x-ganglion:\n  backup_target:\n    nas: {repository: '"+
				repo.Location+"', password: pw, check: '@yearly'}\n  backup: {to: nas, schedule: '@yearly', files: true}\n")
		}
		expect(t, m, 0, "", repo.Password, "secret set pw")
		expect(t, m, 0, "", "", "apply "+file(""))
		expect(t, m, exitFailed, "no backup has the data of shop-web ("+uploads+")", "", "backup now shop")
		expect(t, m, exitFailed, "leave out its data in "+uploads, "", "status --check=warning")

		expect(t, m, 0, "", "", "apply "+file(", x-ganglion: {backup: false}"))
		expect(t, m, 0, "shop-db/0: backed up", "", "backup now shop")
		if got, _ := onMesh(t, m, "", "status"); strings.Contains(got.out+got.errs, "leave out") {
			t.Errorf("the trouble lasts: %+v", got)
		}
	})
}

func TestVolumeThatAnotherServiceHasTakenOverNeedsNoBackup(t *testing.T) {
	const (
		off          = "x-ganglion: {backup: false}"
		web, api     = "volumes: [cache:/web]", "volumes: [cache:/api]"
		ofTheProject = "  backup: {to: nas, schedule: '@yearly', files: true}\n"
	)
	file := func(services, ofVolume, backup string) string {
		return dbOf("a") + services + "volumes:\n  data: {x-ganglion: {backup: {to: nas, schedule: '@yearly', files: true}}}\n  cache: {" + ofVolume +
			"}\nx-ganglion:\n  backup_target:\n    nas: {repository: REPOSITORY, password: pw, check: '@yearly'}\n" + backup
	}
	for name, files := range map[string][]string{
		"the first service is pruned": {file(service("web", web), off, ofTheProject), file(service("api", api), off, ofTheProject)},
		"the first service stays":     {file(service("web", web), off, ofTheProject), file(service("web", "")+service("api", api), off, ofTheProject)},
		"the block comes later":       {file(service("web", web), "", ""), file(service("api", api), "", ""), file(service("api", api), off, "")},
		"the pruned service had it":   {file(service("web", web+", "+off), "", ""), file(service("api", api), "", "")},
	} {
		t.Run(name, func(t *testing.T) {
			repo := restictest.Quick(t)
			t.Setenv("PATH", restictest.HurriedPath(t))
			projectMesh(t, virtual.Config{Hosts: 1, Seed: 1, Uncounted: true}, func(t *testing.T, m *virtual.Mesh) {
				expect(t, m, 0, "", restictest.Password, "secret set pw")
				for _, text := range files {
					expect(t, m, 0, "", "", "apply --prune --yes "+composeDir(t, "shop", strings.Replace(text, "REPOSITORY", repo, 1)))
				}
				expect(t, m, 0, "shop-db/0: backed up", "", "backup now shop")
			})
		})
	}
}
