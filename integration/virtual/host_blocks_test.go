package virtual

import (
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

func (m *Mesh) declareHosts(blocks ...intent.Host) (resp api.ApplyResponse) {
	m.t.Helper()
	req := api.ApplyRequest{Intents: intent.Intents{Hosts: blocks}, Set: "hosts", Prune: true}
	m.must("apply", m.writeAt(m.t.Context()).PostOnce(m.t.Context(), "/v1/apply", rand.Text(), req, &resp))
	return resp
}

func (m *Mesh) restarting() []*Host {
	return slices.DeleteFunc(slices.Clone(m.Hosts), func(h *Host) bool { return !h.Restarts() })
}

// takeTurns starts the agents that end for their blocks, until no host waits. It returns their order.
func (m *Mesh) takeTurns() (order []string) {
	m.t.Helper()
	m.Await(5*time.Minute, "host blocks", func(ctx context.Context) error {
		if ended := m.restarting(); len(ended) > 0 {
			if Sleep(time.Second); len(m.restarting()) > 1 {
				m.t.Fatalf("another agent restarts beside that of %s", ended[0].Name)
			}
			order = append(order, ended[0].Name)
			ended[0].CloseIdle()
			ended[0].Start()
		}
		ctx, cancel := context.WithTimeout(ctx, 200*time.Millisecond)
		defer cancel()
		var hosts []api.Host
		err := m.Get(ctx, "/v1/hosts", nil, &hosts)
		for _, h := range hosts {
			if h.Settings != nil && h.Settings.Waits != "" {
				return fmt.Errorf("%s: %s", h.Name, h.Settings.Waits)
			}
		}
		return err
	})
	return order
}

var mayRun = intent.Host{Name: intent.AllHosts, AllowRun: new(true)}

func TestHostSettingsRollOutWithoutRestartingCopies(t *testing.T) {
	tiertest.Heavy(t, "takes seconds of CPU time")
	for _, n := range []int{1, 2, 4} {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			Run(t, Config{Hosts: n, HostBlocks: n, Seed: 1}, func(t *testing.T, m *Mesh) {
				m.Form()
				only := App("only", 1)
				only.Count, only.Singleton = nil, true
				m.Apply(App("web", 4), only)
				m.AwaitReady(time.Minute, "web", 4)
				m.AwaitReady(time.Minute, "only", 1)
				for _, step := range []struct {
					blocks   []intent.Host
					restarts int
				}{{[]intent.Host{mayRun}, n}, {[]intent.Host{mayRun}, 0}, {[]intent.Host{mayRun, {Name: "h1", AllowRun: new(false)}}, 1}, {nil, n - 1}} {
					leader := m.Leader().Name
					m.declareHosts(step.blocks...)
					if order := m.takeTurns(); len(order) != step.restarts || len(order) == n && order[n-1] != leader {
						t.Errorf("%+v: restarts of %v under the leader %s, want %d", step.blocks, order, leader, step.restarts)
					}
				}
				Sleep(time.Minute)
				if h := m.History(); len(h.Spans) != 5 || len(h.Running("only")) != 1 {
					t.Errorf("copies were started again: %v", h.Spans)
				}
			})
		})
	}
}

func TestHostSettingsRolloutWaitsForAnAgentThatDoesNotRestart(t *testing.T) {
	tiertest.Heavy(t, "takes seconds of CPU time")
	Run(t, Config{Hosts: 7, HostBlocks: 7, Seed: 1}, func(t *testing.T, m *Mesh) {
		m.Form()
		m.declareHosts(mayRun)
		Sleep(time.Minute)
		leader := m.Leader()
		leader.Stop()
		leader.Start()
		if Sleep(5 * time.Minute); len(m.restarting()) != 1 {
			t.Fatalf("%d agents have ended", len(m.restarting()))
		}
		if order := m.takeTurns(); len(order) != 7 {
			t.Errorf("restarts of %v", order)
		}
	})
}

func TestStuckWorkerDoesNotBlockSettingsRolloutToOtherHosts(t *testing.T) {
	Run(t, Config{Hosts: 2, HostBlocks: 2, Workers: 1, Seed: 1}, func(t *testing.T, m *Mesh) {
		m.Form()
		m.declareHosts(intent.Host{Name: "h2", AllowRun: new(true)})
		Sleep(time.Minute)
		m.declareHosts(mayRun)
		if Sleep(time.Minute); len(m.restarting()) != 2 {
			t.Errorf("%d agents have ended, want the worker's and then the other", len(m.restarting()))
		}
		for _, h := range m.restarting() {
			h.CloseIdle()
			h.Start()
		}
		m.takeTurns()
	})
}

func TestHostSettingsChangeRestartsNoVoterThatTheQuorumNeeds(t *testing.T) {
	Run(t, Config{Hosts: 3, HostBlocks: 3, Seed: 1}, func(t *testing.T, m *Mesh) {
		m.Form()
		m.Host("h3").Crash()
		Sleep(30 * time.Second)
		m.declareHosts(mayRun)
		if Sleep(time.Minute); len(m.restarting()) > 0 {
			t.Fatal("one of the last two voters restarts")
		}
		m.Host("h3").Start()
		if order := m.takeTurns(); len(order) != 3 {
			t.Errorf("restarts of %v", order)
		}
	})
}

func TestDeclaredLabelsMoveCopiesAsPlanned(t *testing.T) {
	site := func(host, name string) intent.Host {
		return intent.Host{Name: host, Labels: map[string]string{"site": name}}
	}
	cfg := Config{Hosts: 4, HostBlocks: 3, Seed: 1, Surge: 1, Labels: map[string]map[string]string{"h3": {"site": "own"}}}
	Run(t, cfg, func(t *testing.T, m *Mesh) {
		m.Form()
		got := strings.Join(m.declareHosts(site("*", "lyon"), site("h2", "oslo"), site("h9", "lyon")).HostWarnings, "\n")
		for _, want := range []string{"sets the label site on h3", "no effect on h4", `"h9": the mesh has no such host`} {
			if !strings.Contains(got, want) {
				t.Errorf("no warning %q in %q", want, got)
			}
		}
		m.takeTurns()
		web := App("web", 2)
		web.Place.Require = []string{"site == 'lyon'"}
		m.Apply(web)
		m.AwaitReady(time.Minute, "web", 2)

		next := []intent.Host{site("h2", "lyon")}
		var plan topology.Preview
		m.must("plan", m.Leader().Client.Post(t.Context(), "/v1/plan", nil, api.ApplyRequest{Intents: intent.Intents{Hosts: next}, Set: "hosts", Prune: true}, &plan))
		if len(plan.Moves) != 2 || slices.ContainsFunc(plan.Moves, func(x topology.Move) bool { return x.From != "h1" || x.To != "h2" }) {
			t.Errorf("planned moves: %+v", plan.Moves)
		}
		m.declareHosts(next...)
		m.takeTurns()
		Sleep(2 * time.Minute)
		if now := m.History().Running("web"); len(now) != 2 || now[0].Host != "h2" || now[1].Host != "h2" {
			t.Errorf("running: %v", now)
		}
	})
}
