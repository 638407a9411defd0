package cli

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/integration/virtual"
	"github.com/ganglion-mesh/ganglion/intent"
)

func TestSecretsOnAWorkerAreAcceptedOnceForAnApp(t *testing.T) {
	virtual.Run(t, virtual.Config{Hosts: 2, Workers: 1, Seed: 1, Surge: 1}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		expect(t, m, 0, "", "sesame", "secret set pw")
		m.Apply(virtual.App("web", 1), virtual.App("public", 1))
		fresh := virtual.App("fresh", 1)
		fresh.Secrets = map[string]intent.Secret{"pw": {}}
		expect(t, m, 1, "app fresh may be placed on worker h2", declared(t, fresh, "1"), "plan -")
		refuses := func(want bool, name string, place intent.Place) {
			t.Helper()
			app := virtual.App(name, 1)
			if app.Place = place; name != "public" {
				app.Secrets = map[string]intent.Secret{"pw": {}}
			}
			for _, line := range []string{"plan -", "apply - --detach"} {
				got, _ := onMesh(t, m, declared(t, app, "1"), strings.Fields(line)...)
				if (got.code == exitFailed) != want || strings.Contains(got.out+got.errs, "--accept worker-secrets") != want {
					t.Errorf("%s: exit %d:\n%s%s", line, got.code, got.out, got.errs)
				}
			}
		}
		refuses(false, "public", intent.Place{Workers: true})
		refuses(false, "web", intent.Place{Require: []string{"zone == 'none'"}})
		refuses(true, "web", intent.Place{})
		refuses(false, "web", intent.Place{Host: "h2"})
		refuses(false, "web", intent.Place{Require: []string{"worker != 'true'"}})
		refuses(false, "web", intent.Place{Workers: true})
		expect(t, m, 0, "", "", "mesh set workers=opt-in")
		refuses(false, "web", intent.Place{})
		expect(t, m, 0, "", "", "mesh set workers=any")
		refuses(false, "public", intent.Place{})

		web := virtual.App("web", 1)
		web.Secrets = fresh.Secrets
		expect(t, m, 0, "", "", "scale web 1 --detach")
		expect(t, m, 1, "--accept worker-secrets", declared(t, web, "2"), "apply - --detach")
		expect(t, m, 0, "may be placed on worker h2", declared(t, web, "2"), "apply - --detach --accept worker-secrets")
		refuses(false, "web", intent.Place{})
	})
}

func TestAppsRunOnWorkerHostsOnlyIfTheyOptIn(t *testing.T) {
	virtual.Run(t, virtual.Config{Hosts: 2, Workers: 1, Seed: 1, Surge: 1}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		onWorker := func(app string, want int) {
			t.Helper()
			virtual.Sleep(time.Minute)
			got, running := 0, m.History().Running(app)
			for _, c := range running {
				if c.Host == "h2" {
					got++
				}
			}
			if got != want || len(running) != 2 {
				t.Errorf("want %d of 2 copies on the worker: %v", want, running)
			}
		}
		place := func(name string, p intent.Place, want int) {
			t.Helper()
			app := virtual.App(name, 2)
			app.Place = p
			m.Apply(app)
			onWorker(name, want)
		}
		place("old", intent.Place{}, 1)
		saved := filepath.Join(t.TempDir(), "saved")
		expect(t, m, 0, "", "", "snapshot save "+saved)
		expect(t, m, exitUsage, "neither any nor opt-in", "", "mesh set workers=own")
		expect(t, m, exitFailed, "do not allow that: old;", "", "mesh set workers=opt-in")
		onWorker("old", 1)
		expect(t, m, 0, "", "", "delete old --yes")
		expect(t, m, 0, "workers=opt-in", "", "mesh set workers=opt-in")
		expect(t, m, 0, "confined_reach=own", "", "mesh set confined_reach=own")
		expect(t, m, 0, "(workers=opt-in)", "", "mesh")
		expect(t, m, 0, "", "", "snapshot restore --yes "+saved)
		if st, err := m.Status(t.Context(), "old"); err != nil || slices.ContainsFunc(st.Copies, func(c topology.CopyStatus) bool { return c.Host == "h2" }) {
			t.Errorf("after a restore: %+v, %v", st.Copies, err)
		}
		place("silent", intent.Place{}, 0)
		expect(t, m, exitFailed, "lacks place.workers = true", "", "move silent/0 h2")
		place("named", intent.Place{Host: "h2"}, 2)
		place("required", intent.Place{Require: []string{"worker == 'true'"}}, 2)
		place("willing", intent.Place{Workers: true}, 1)
		place("willing", intent.Place{}, 0)
	})
}
