package virtual

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/cmd/ganglion/clitest"
	"github.com/ganglion-mesh/ganglion/intent"
)

func outputOf(m *Mesh, args ...string) string {
	_, output := clitest.Run(m.t.Context(), m.Leader().Client, args...)
	return output
}

// startMirroredWorker applies worker with a static port, and waits for its mirror.
func startMirroredWorker(m *Mesh) (home, holder string) {
	app := App("worker", 1)
	app.Ports = map[string]intent.Port{"pg": {Static: 5432}}
	app.Volumes = map[string]intent.Volume{"data": {Mirror: &intent.Mirror{}}}
	home, _ = startWorker(m, []intent.App{app})
	if err := os.MkdirAll(filepath.Join(m.Host(home).CopyDir("worker/0"), "state"), 0o755); err != nil { // the virtual driver makes none
		m.t.Fatal(err)
	}
	m.Await(3*time.Minute, "a mirror", func(ctx context.Context) error {
		st, err := m.Status(ctx, "worker")
		if err != nil || st.Data[0].Mirror.Host == "" {
			return errors.Join(err, errors.New("none yet"))
		}
		holder = st.Data[0].Mirror.Host
		return nil
	})
	return home, holder
}

func TestAllAdviceNamesTheHostWhosePortIsFree(t *testing.T) {
	Run(t, Config{Hosts: 3}, func(t *testing.T, m *Mesh) {
		home, holder := startMirroredWorker(m)
		free := m.but(m.Host(home), m.Host(holder))[0].Name
		staging := App("staging", 1)
		staging.Ports, staging.Place.Host = map[string]intent.Port{"pg": {Static: 5432}}, holder
		m.Apply(staging)
		m.AwaitReady(time.Minute, "staging", 1)

		advice := "ganglion move worker/0 " + free + " --from-mirror"
		typeCommand(m, 2, advice, "plan", "--lose", home)
		m.Host(home).Crash()
		Sleep(time.Minute)
		for _, line := range []string{"status --check", "why worker", "why " + home, "status worker -o wide", "move worker " + holder + " --from-mirror --yes"} {
			if got := outputOf(m, strings.Fields(line)...); !strings.Contains(got, advice) || strings.Count(got, "ganglion move") != strings.Count(got, advice) {
				t.Errorf("%s: want only %q in\n%s", line, advice, got)
			}
		}
		typeCommand(m, 0, "has its data on "+free, strings.Fields(advice + " --yes")[1:]...)
	})
}

func TestLostVoterIsRemovedWhileNoHostCanReplaceIt(t *testing.T) {
	Run(t, Config{Hosts: 4, Seed: 1}, func(t *testing.T, m *Mesh) {
		m.Form()
		followers, others := m.byRole()
		followers[0].Crash()
		others[0].Crash()
		Sleep(time.Minute)
		typeCommand(m, 0, "removed from the mesh", "remove", followers[0].Name, "--force", "--yes")

		others[0].Start()
		m.AwaitVoters(time.Minute, 3)
	})
}

func TestRemovedHostIsNotMissed(t *testing.T) {
	Run(t, Config{Hosts: 3}, func(t *testing.T, m *Mesh) {
		_, others := startWorker(m, []intent.App{App("worker", 1)})
		m.Host(others[0]).Crash()
		Sleep(time.Minute)
		typeCommand(m, 0, "could not be asked", "events", "--since", "1m")
		typeCommand(m, 0, "removed from the mesh", "remove", others[0], "--force", "--yes")
		Sleep(10 * time.Second)
		for _, h := range m.Up() {
			for _, line := range []string{"events --since 1m", "why worker", "logs worker --runs"} {
				if _, got := clitest.Run(t.Context(), h.Client, strings.Fields(line)...); strings.Contains(got, "missing") {
					t.Errorf("%s on %s:\n%s", line, h.Name, got)
				}
			}
		}
	})
}

func TestFirstPlacementTakesAHostThatHasTheProgram(t *testing.T) {
	for name, apps := range movingApps() {
		t.Run(name, func(t *testing.T) {
			var hosts unevenHosts
			hosts.set("h1", "h2")
			Run(t, Config{Hosts: 3, Inspect: hosts.inspect}, func(t *testing.T, m *Mesh) {
				startWorker(m, apps)
				if ran := hostsThatEverRan(m, "worker"); !slices.Equal(ran, []string{"h3"}) {
					t.Errorf("worker has run on %v", ran)
				}
			})
		})
	}
}

func TestPlanKnowsOfAFreeze(t *testing.T) {
	Run(t, Config{Hosts: 3}, func(_ *testing.T, m *Mesh) {
		home, _ := startWorker(m, []intent.App{App("worker", 1)})
		typeCommand(m, 0, "", "freeze")
		typeCommand(m, 2, "0 copies would move and 1 would be down. App worker would stop. The mesh is frozen", "plan", "--lose", home)
		typeCommand(m, 2, "The mesh is frozen", "plan", "--drain", home)
		typeCommand(m, 0, "", "thaw")
		typeCommand(m, 2, "1 copy would move. No app would stop.\n", "plan", "--lose", home)
	})
}
