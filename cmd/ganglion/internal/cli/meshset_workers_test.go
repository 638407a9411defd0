package cli

import (
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/integration/virtual"
	"github.com/ganglion-mesh/ganglion/intent"
)

func TestSecretsAndVolumesStayOffAWorkerUntilTheAppAllowsIt(t *testing.T) {
	virtual.Run(t, virtual.Config{Hosts: 2, Workers: 1, Seed: 1, Surge: 1}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		expect(t, m, 0, "", "sesame", "secret set pw")
		onWorker := func(app string, want bool) {
			t.Helper()
			virtual.Sleep(time.Minute)
			running := m.History().Running(app)
			if len(running) != 2 || (running[0].Host == "h2" || running[1].Host == "h2") != want {
				t.Errorf("want 2 copies, and one on the worker: %t: %v", want, running)
			}
		}
		web := virtual.App("web", 2)
		m.Apply(web)
		onWorker("web", true)

		web.Volumes = map[string]intent.Volume{"data": {}}
		for _, line := range []string{"plan -", "apply - --detach"} {
			expect(t, m, exitFailed, "first volume would be created on worker h2", declared(t, web, "1"), line)
		}
		web.Volumes, web.Secrets = nil, map[string]intent.Secret{"pw": {}}
		expect(t, m, 0, "", declared(t, web, "2"), "apply - --detach")
		onWorker("web", false)
		expect(t, m, exitFailed, "lacks place.workers = true", "", "move web/0 h2")

		web.Place.Workers = true
		expect(t, m, 0, "", declared(t, web, "2"), "apply - --detach")
		expect(t, m, 0, "", "", "move web/0 h2")
		onWorker("web", true)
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
