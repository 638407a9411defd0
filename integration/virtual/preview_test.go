package virtual

import (
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/dashboard/watch"
	"github.com/ganglion-mesh/ganglion/internal/lib/hidden"
)

// expectLossAsPreviewed previews the loss of a host in each way, switches the host off, and compares. It returns the apps that
// are down then.
func expectLossAsPreviewed(m *Mesh, lost *Host, apps ...string) (down []string) {
	m.t.Helper()
	ctx, leader := m.t.Context(), m.Leader()
	mesh := client.New(hidden.With(client.Config{}, leader.Client))
	shown, err := watch.WhatIf(ctx, mesh, []string{lost.Name})
	m.must("ask what if", err)
	plan, err := mesh.Plan(ctx, client.Declaration{}, client.WhatIf{Lose: []string{lost.Name}})
	m.must("plan", err)
	var live api.LivePlan
	m.Post("/v1/live-plan", api.LivePlanRequest{Lose: []string{lost.Name}}, &live)
	sameCopy := func(a, b topology.Move) bool { return a.Copy == b.Copy }
	if !slices.EqualFunc(live.Preview.Moves, plan.Moves, sameCopy) {
		m.t.Errorf("plan moves %+v, and plan --live %+v", plan.Moves, live.Preview.Moves)
	}

	want := hostsByCopy(m, apps)
	for _, fate := range shown.Fates {
		if want[fate.Copy] = fate.To; fate.To == "" {
			delete(want, fate.Copy)
		}
	}
	lost.Crash()
	Sleep(3 * time.Minute)

	down = slices.DeleteFunc(slices.Clone(apps), func(app string) bool { return len(m.History().Running(app)) > 0 })
	if got := hostsByCopy(m, apps); !maps.Equal(got, want) || !slices.Equal(down, shown.Down) {
		m.t.Errorf("%v run, and %v are down; the preview has %v: %s", got, down, want, shown.Text)
	}
	return down
}

func hostsByCopy(m *Mesh, apps []string) map[string]string {
	hosts := map[string]string{}
	for _, app := range apps {
		for _, span := range m.History().Running(app) {
			hosts[span.Copy.String()] = span.Host
		}
	}
	return hosts
}

func TestPreviewOfALossEqualsTheLoss(t *testing.T) {
	// A hold gets a host that neither leads nor runs worker.
	for name, c := range map[string]struct {
		hold  func(m *Mesh, other *Host)
		stops bool
	}{
		"nothing holds": {hold: func(*Mesh, *Host) {}},
		"frozen app":    {hold: func(m *Mesh, _ *Host) { typeCommand(m, 0, "", "freeze", "--app", "worker") }, stops: true},
		"lost voter":    {hold: func(_ *Mesh, other *Host) { other.Crash() }, stops: true},
		"voter that only gossips": {hold: func(m *Mesh, other *Host) {
			leader := m.Leader().Name
			m.CutLinks(func(from, to string) bool {
				return from == leader && to == other.Name || from == other.Name && to == leader
			})
		}, stops: true},
	} {
		t.Run(name, func(t *testing.T) {
			Run(t, Config{Hosts: 3, Seed: 1, Surge: 1}, func(t *testing.T, m *Mesh) {
				startWorker(m, []intent.App{App("worker", 1)})
				others := m.but(m.Leader())
				if hostsOf(m, "worker")[0] != others[0].Name {
					typeCommand(m, 0, "", "move", "worker/0", others[0].Name)
				}
				c.hold(m, others[1])
				Sleep(time.Minute)
				if down := expectLossAsPreviewed(m, others[0], "worker"); len(down) > 0 != c.stops {
					t.Errorf("%v are down", down)
				}
			})
		})
	}
}

func TestPreviewKnowsThatAVoterBelowTheFloorHoldsTheMesh(t *testing.T) {
	Run(t, Config{Hosts: 3, Seed: 1, Uncounted: true}, func(t *testing.T, m *Mesh) {
		formBelowFloor(m)
		old := m.Hosts[2]
		install(belowFloor, old)
		install(thisRelease, m.Hosts[:2]...)
		for m.Leader() == old {
			old.Stop()
			Sleep(10 * time.Second)
			old.Start()
		}
		Sleep(time.Minute)
		expectLossAsPreviewed(m, old, "web")
	})
}

func TestPreviewFromASnapshotKnowsOfItsFreeze(t *testing.T) {
	Run(t, Config{Hosts: 3, Seed: 1}, func(t *testing.T, m *Mesh) {
		home, _ := startWorker(m, []intent.App{App("worker", 1)})
		typeCommand(m, 0, "", "freeze")
		file := t.TempDir() + "/mesh.snap"
		typeCommand(m, 0, "", "snapshot", "save", file)
		typeCommand(m, 2, "its copies stay: frozen", "plan", "--from", file, "--lose", home)
	})
}
