package cli

import (
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/integration/virtual"
	"github.com/ganglion-mesh/ganglion/intent"
)

// TestRestartOnFailureDoesNotRestartAfterASuccessfulExit: with restart.on = "failure", a program that ends runs exactly once for each
// version, request and boot.
func TestRestartOnFailureDoesNotRestartAfterASuccessfulExit(t *testing.T) {
	virtual.Run(t, virtual.Config{Hosts: 1, Seed: 1, Surge: 1}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		h, counted := m.Hosts[0], 0
		ran := func(after string, want int) {
			t.Helper()
			virtual.Sleep(3 * time.Minute)
			n := 0
			for _, s := range m.History().Spans {
				if s.Copy.App == "init" {
					n++
				}
			}
			if n-counted != want {
				t.Errorf("after %s: %d runs, want %d", after, n-counted, want)
			}
			counted = n
		}
		app := virtual.App("init", 1)
		app.Run.Command, app.Restart.On, app.Ports = []string{"exit", "0"}, intent.RestartOnFailure, map[string]intent.Port{"http": {}}
		app.Update.Canary, app.Checks = 1, []intent.Check{{Type: intent.CheckSmoke, Command: []string{"false"}}}
		m.Apply(app)
		ran("the first apply", 1)
		expect(t, m, 0, "is done", declared(t, app, "1"), "apply -")
		ran("a new version", 1)
		expect(t, m, 0, "steady  0/0 ready  done: exit 0", "", "status init")
		expect(t, m, 0, "is done", declared(t, app, "1"), "apply -")
		h.Kill()
		h.Start()
		ran("the same apply and a new agent", 0)
		for _, line := range []string{"restart init", "start init", "restart init/0", "start init/0"} {
			expect(t, m, 0, "", "", line)
			ran(line, 1)
		}
		h.Crash()
		h.Start()
		ran("a reboot", 1)

		web := virtual.App("web", 1)
		web.After, web.Restart.On = []string{"init"}, intent.RestartOnFailure
		m.Apply(web)
		if took := m.AwaitReady(2*time.Minute, "web", 1); took > 20*time.Second {
			t.Errorf("web has waited %v for an app that is done", took)
		}
		virtual.Sleep(time.Minute)
		id := m.History().Running("web")[0].Copy
		h.Kernel().Exit(id, 1)
		virtual.Sleep(time.Minute)
		if !h.Kernel().Exit(id, 0) {
			t.Error("web was not restarted after a failure")
		}
		virtual.Sleep(5 * time.Minute)
		if got, _ := onMesh(t, m, "", "status"); strings.Count(got.out, "done: exit 0") != 2 || len(m.History().Running("web")) != 0 {
			t.Errorf("status:\n%s", got.out)
		}

		app.Run.Command = []string{"exit", "1"}
		expect(t, m, 1, "rolled back", declared(t, app, "2"), "apply -")
	})
}
