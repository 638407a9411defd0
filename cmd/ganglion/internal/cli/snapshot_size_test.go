package cli

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/integration/virtual"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// appsWithText returns apps without copies, each with an argument of the given size for each of its words.
func appsWithText(count, words, size int) (apps []intent.App) {
	for i := range count {
		a := virtual.App(fmt.Sprint("app", i), 0)
		a.Run.Command = append(a.Run.Command, slices.Repeat([]string{strings.Repeat("x", size)}, words)...)
		apps = append(apps, a)
	}
	return apps
}

// restoreAndShow saves the mesh, replaces app0 by another app, and restores the mesh.
func restoreAndShow(t *testing.T, m *virtual.Mesh, apps int) {
	t.Helper()
	run := func(args ...string) string {
		t.Helper()
		got, _ := onMesh(t, m, "", args...)
		if got.code != 0 {
			t.Fatalf("%s: exit %d: %s", args, got.code, got.errs)
		}
		return got.out
	}
	file := filepath.Join(t.TempDir(), "mesh.snap")
	run("snapshot", "save", file)
	run("delete", "app0", "--yes")
	m.Apply(virtual.App("since", 0))
	run("snapshot", "restore", file, "--yes")

	if shown := run("show"); strings.Count(shown, `app "app`) != apps || strings.Contains(shown, `app "since"`) {
		t.Errorf("show prints %d apps, want %d", strings.Count(shown, `app "`), apps)
	}
}

func TestMeshBeyondTheLimitsOfOneApplyIsRestoredAndShown(t *testing.T) {
	tiertest.Heavy(t, "takes seconds of CPU time")
	for name, c := range map[string]struct {
		apps       []intent.App
		inOneApply int
	}{
		"1,001 apps": {appsWithText(intent.MaxApps+1, 0, 0), intent.MaxApps},
		"over 1 MiB": {appsWithText(9, 4, 30_000), 5},
	} {
		t.Run(name, func(t *testing.T) {
			virtual.Run(t, virtual.Config{Hosts: 1, Seed: 1, Uncounted: true}, func(t *testing.T, m *virtual.Mesh) {
				m.Form()
				for apps := range slices.Chunk(c.apps, c.inOneApply) {
					m.Apply(apps...)
				}
				restoreAndShow(t, m, len(c.apps))
			})
		})
	}
}

// The versions of the apps exceed a log entry. A host that does not lead takes the request.
func TestMeshBeyondOneLogEntryIsRestoredOnAllVoters(t *testing.T) {
	tiertest.Heavy(t, "takes seconds of CPU time")
	virtual.Run(t, virtual.Config{Hosts: 3, Seed: 1, Uncounted: true}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		m.Apply(virtual.App("since", 0))
		var mesh api.Mesh
		if err := m.Hosts[0].Get(t.Context(), "/v1/mesh", nil, &mesh); err != nil {
			t.Fatal(err)
		}

		saved := state.Restore{MeshID: mesh.ID}
		for _, spec := range (intent.Intents{Apps: appsWithText(13, 8, 32_000)}).Normalize().Apps {
			app := state.App{Versions: map[string]intent.App{}}
			for v := range state.MaxHistory {
				spec.Run.Env = map[string]string{"VERSION": fmt.Sprint(v)}
				app.Spec, app.Version = spec, spec.Version()
				app.Versions[app.Version], app.History = spec, append(app.History, state.Applied{Version: app.Version})
			}
			saved.Apps = append(saved.Apps, app)
		}
		if _, err := state.EncodeCommand(state.Command{Restore: &saved}); err == nil {
			t.Fatal("the restore fits one log entry")
		}

		follower := m.Hosts[slices.IndexFunc(m.Hosts, func(h *virtual.Host) bool { return h.Name != mesh.Leader })]
		if err := follower.PostOnce(t.Context(), "/v1/restore", "key", wire.RestoreRequest{Restore: saved}, nil); err != nil {
			t.Fatal(err)
		}
		m.Host(mesh.Leader).Crash()
		virtual.Sleep(time.Minute)
		expect(t, m, 0, `"0"`, "", "show app12 --version "+saved.Apps[12].History[0].Version)
		expect(t, m, 1, "since", "", "show since")
	})
}

// An apply may remove a port to which another app refers.
func TestMeshWithABrokenReferenceIsRestored(t *testing.T) {
	virtual.Run(t, virtual.Config{Hosts: 1, Seed: 1, Uncounted: true}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		apps := appsWithText(2, 0, 0)
		apps[0].Run.Env, apps[1].Ports = map[string]string{"DB": "${app.app1.sql}"}, map[string]intent.Port{"sql": {}}
		m.Apply(apps...)
		apps[1].Ports = nil
		m.Apply(apps[1])
		restoreAndShow(t, m, len(apps))
	})
}

func TestSnapshotWithImagesAndFilesOfAProjectIsRestored(t *testing.T) {
	db := service("db", `environment: {DB_PASSWORD: sesame}, volumes: [data:/data, "./db.conf:/db.conf:ro"]`)
	shop := composeDir(t, "shop", db+service("web", `ports: ["8080:80"]`)+dataVolume, "db.conf", "a = 1")
	file := filepath.Join(t.TempDir(), "snapshot")
	projectMesh(t, virtual.Config{Hosts: 1, Seed: 1, Surge: 1}, func(t *testing.T, m *virtual.Mesh) {
		expect(t, m, 0, "ready", "", "apply "+shop)
		expect(t, m, 0, "", "", "snapshot save "+file)
		expect(t, m, 0, "", "", "delete shop/web --yes")

		expect(t, m, 0, "shop-web", "", "snapshot restore --yes "+file)
		m.AwaitReady(time.Minute, "shop-web", 1)
	})
}
