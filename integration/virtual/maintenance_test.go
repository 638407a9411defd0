package virtual

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// maintained is a mesh whose hosts consent to maintenance. The test's goroutine carries out their orders.
type maintained struct {
	*Mesh
	orders chan string
	order  []string                                // the hosts that got an order
	each   func(topology.MaintenanceStatus)        // called with each status; may be nil
	obey   func(*Host, topology.MaintenanceStatus) // default: reboot
}

func runMaintained(t *testing.T, hosts int, f func(t *testing.T, m *maintained)) {
	t.Helper()
	var m maintained
	cfg := Config{Hosts: hosts, Seed: 1, Surge: 1, Maintain: func(host string, o state.MaintenanceOrder) error {
		if o.Version == "broken" {
			return errors.New("the new agent did not come up")
		}
		m.orders <- host
		return nil
	}}
	Run(t, cfg, func(t *testing.T, mesh *Mesh) {
		m = maintained{Mesh: mesh, orders: make(chan string, 100), obey: func(h *Host, _ topology.MaintenanceStatus) {
			h.ShutDown()
			Sleep(40 * time.Second)
			h.Start()
		}}
		m.Form()
		f(t, &m)
	})
}

func (m *maintained) begin(req api.MaintenanceRequest) (plan topology.MaintenancePlan) {
	m.t.Helper()
	m.must("begin", m.writeAt(m.t.Context()).PostOnce(m.t.Context(), "/v1/maintenance", fmt.Sprint(req), req, &plan))
	return plan
}

// finish carries out orders until the maintenance ends.
func (m *maintained) finish() (st topology.MaintenanceStatus) {
	m.t.Helper()
	m.Await(20*time.Minute, "maintenance", func(ctx context.Context) error {
		if len(m.orders) > 0 {
			m.order = append(m.order, <-m.orders)
			m.obey(m.Host(m.order[len(m.order)-1]), st)
		}
		st = topology.MaintenanceStatus{}
		if err := m.Get(ctx, "/v1/maintenance", nil, &st); err != nil || !st.Active() {
			return err
		}
		if m.each != nil {
			m.each(st)
		}
		Sleep(200 * time.Millisecond)
		return errors.New(st.String())
	})
	return st
}

// neverDown fails the test if no copy of an app ran at some moment after since.
func (m *maintained) neverDown(app string, since time.Duration) {
	m.t.Helper()
	h := m.History()
	var lives []stretch
	for _, s := range h.Spans {
		if s.Copy.App == app {
			life := h.life(s)
			life.from += time.Second // it needs a moment to be ready
			lives = append(lives, life)
		}
	}
	if gaps := (stretch{since, h.Now}).subtract(lives); len(gaps) > 0 {
		m.t.Errorf("%s had no copy in %v: %v", app, gaps, h.Spans)
	}
}

func (m *maintained) spread(app string) map[string]int {
	hosts := map[string]int{}
	for _, s := range m.History().Running(app) {
		hosts[s.Host]++
	}
	return hosts
}

func withVolume(a intent.App, host string) intent.App {
	a.Volumes, a.Place.Host = map[string]intent.Volume{"data": {}}, host
	return a
}

var rebootAll = api.MaintenanceRequest{Step: topology.StepReboot, All: true}

func TestRebootAllKeepsAppsUp(t *testing.T) {
	tiertest.Heavy(t, "takes seconds of CPU time")
	for _, c := range []struct {
		hosts      int
		killLeader topology.HostPhase
	}{{hosts: 2}, {hosts: 3}, {3, topology.HostMoving}, {4, topology.HostReturning}} {
		t.Run(fmt.Sprintf("%d hosts %s", c.hosts, c.killLeader), func(t *testing.T) {
			runMaintained(t, c.hosts, func(t *testing.T, m *maintained) {
				numbered, single := App("numbered", 2), App("single", 1)
				numbered.Run.Env, single.Singleton, single.Count = map[string]string{"N": "${copy.n}"}, true, nil
				m.Apply(App("web", 2), numbered, withVolume(App("db", 1), ""))
				counts := map[string]int{"web": 2, "numbered": 2, "db": 1}
				if c.killLeader == "" { // it would end without an agent, which Run does not allow
					m.Apply(single)
					counts["single"] = 1
				}
				for app, n := range counts {
					m.AwaitReady(time.Minute, app, n)
				}
				Sleep(15 * time.Second)
				since, leader := m.History().Now, m.Leader().Name
				before := map[string]map[string]int{"web": m.spread("web"), "numbered": m.spread("numbered"), "db": m.spread("db")}
				killed := false
				m.each = func(st topology.MaintenanceStatus) {
					if !killed && c.killLeader != "" && st.Phase == c.killLeader {
						killed = true
						h := m.Leader()
						h.Kill()
						Sleep(20 * time.Second)
						h.Start()
					}
				}
				plan := m.begin(rebootAll)
				if last := plan.Hosts[c.hosts-1]; last.Host != leader || last.OnlyVoter != (c.hosts == 2) {
					t.Errorf("%s leads, and the plan is %+v", leader, plan)
				}
				if st := m.finish(); st.Outcome != topology.MaintenanceDone || len(m.order) != c.hosts || !slices.Equal(st.Done, m.order) {
					t.Fatalf("%s; orders went to %v", st, m.order)
				}
				if killed != (c.killLeader != "") || !killed && m.order[c.hosts-1] != leader {
					t.Errorf("%s led, killed: %t; the order was %v", leader, killed, m.order)
				}
				m.neverDown("web", since)
				m.neverDown("numbered", since)
				for app, n := range counts {
					m.AwaitReady(time.Minute, app, n)
					if was, ok := before[app]; ok && (!killed || app == "db") && !maps.Equal(m.spread(app), was) {
						t.Errorf("%s ran on %v, and now on %v", app, was, m.spread(app))
					}
				}
				for _, s := range m.History().Spans {
					if s.Why == hostDown {
						t.Errorf("a reboot found a running copy: %s", s)
					}
				}
			})
		})
	}
}

func TestRebootOfTheOnlyHostStopsAppsInOrder(t *testing.T) {
	runMaintained(t, 1, func(t *testing.T, m *maintained) {
		// Each stop takes time, because one stop can begin at the very instant of virtual time at which another ends.
		web, logs := Stubborn("web", 1, 5*time.Second), Stubborn("logs", 1, time.Second)
		web.After = []string{"db"}
		logs.Count, logs.PerHost = nil, true
		m.Apply(web, Stubborn("db", 1, 2*time.Second), logs)
		m.AwaitReady(time.Minute, "web", 1)
		if plan := m.begin(rebootAll); len(plan.Hosts[0].Stops) != 3 || !plan.Hosts[0].OnlyVoter {
			t.Errorf("plan: %+v", plan)
		}
		if st := m.finish(); st.Outcome != topology.MaintenanceDone || len(m.order) != 1 {
			t.Fatalf("%s; orders went to %v", st, m.order)
		}
		ended := map[string]time.Duration{}
		for _, s := range m.History().Spans {
			if s.Boot == 1 && s.Why != hostDown {
				ended[s.Copy.App] = s.To
			}
		}
		if ended["web"] == 0 || ended["db"] < ended["web"]+2*time.Second || ended["logs"] < ended["db"]+time.Second {
			t.Errorf("want web, db and logs to stop in turn: %v", ended)
		}
		if running := m.History().Running(""); len(running) != 3 {
			t.Errorf("after the reboot: %v", running)
		}
		id := m.begin(rebootAll).ID // the same request, sent again
		if st := m.finish(); st.ID != id || len(m.order) != 1 {
			t.Errorf("the repeated request got id %d; %+v; orders went to %v", id, st, m.order)
		}
	})
}

func TestRebootStopsAtAHostThatDoesNotReturn(t *testing.T) {
	runMaintained(t, 3, func(t *testing.T, m *maintained) {
		m.obey = func(h *Host, _ topology.MaintenanceStatus) { h.ShutDown() }
		m.begin(api.MaintenanceRequest{Step: topology.StepReboot, All: true, Timeout: intent.Minute})
		st := m.finish()
		if Sleep(time.Minute); st.Outcome != topology.MaintenanceFailed ||
			!slices.Equal(m.order, []string{st.Host}) || len(m.orders) > 0 || st.Why != "after 1m, it has not returned" {
			t.Fatalf("%s; orders went to %v", st, m.order)
		}
		var why api.Why
		if err := m.Get(t.Context(), "/v1/why/"+st.Host, nil, &why); err != nil || !strings.Contains(fmt.Sprintf("%s", why.Events[len(why.Events)-1].Data), st.Why) {
			t.Errorf("why: %v, %+v", err, why)
		}
		var hosts []api.Host
		if err := m.Get(t.Context(), "/v1/hosts", nil, &hosts); err != nil {
			t.Fatal(err)
		}
		for _, h := range hosts {
			if (h.Maintenance != nil) != (h.Name == st.Host) {
				t.Errorf("host %s has %+v", h.Name, h.Maintenance)
			}
		}
		err := m.Up()[0].Post(t.Context(), "/v1/maintenance", nil, api.MaintenanceRequest{Step: topology.StepReboot, Hosts: []string{m.Up()[0].Name}}, nil)
		if err == nil || !strings.Contains(err.Error(), "no quorum") {
			t.Errorf("the reboot of a second voter: %v", err)
		}
	})
}

// The agent dies with the order on its disk, and starts again in the same boot.
func TestCancelledRebootIsNotCarriedOutLater(t *testing.T) {
	runMaintained(t, 3, func(t *testing.T, m *maintained) {
		host := m.Hosts[slices.IndexFunc(m.Hosts, func(h *Host) bool { return h != m.Leader() })]
		m.Apply(withVolume(App("db", 1), host.Name))
		m.AwaitReady(time.Minute, "db", 1)
		m.begin(api.MaintenanceRequest{Step: topology.StepReboot, Hosts: []string{host.Name}})
		select {
		case name := <-m.orders:
			m.Host(name).Kill()
		case <-time.After(20 * time.Minute):
			t.Fatal("no host has got the order")
		}
		m.Post("/v1/maintenance/cancel", nil, nil)
		st := m.finish()
		host.Start()
		if m.AwaitReady(time.Minute, "db", 1); st.Outcome != topology.MaintenanceCancelled || len(m.orders) > 0 {
			t.Errorf("%s; %d more orders", st, len(m.orders))
		}
	})
}

func TestRebootIsRefusedUnlessHostsSetAllowReboot(t *testing.T) {
	Run(t, Config{Hosts: 2, Seed: 1}, func(t *testing.T, m *Mesh) {
		m.Form()
		err := m.Hosts[1].Post(t.Context(), "/v1/maintenance", nil, rebootAll, nil)
		if err == nil || !strings.Contains(err.Error(), "allow_reboot = true") || !strings.Contains(err.Error(), m.Hosts[1].Name+", "+m.Hosts[0].Name) {
			t.Errorf("got %v", err)
		}
		var st topology.MaintenanceStatus
		if err := m.Get(t.Context(), "/v1/maintenance", nil, &st); err != nil || st.ID != 0 {
			t.Errorf("%v, %+v", err, st)
		}
	})
}

func TestUpgradingTheAgentsRestartsNoCopy(t *testing.T) {
	runMaintained(t, 3, func(t *testing.T, m *maintained) {
		m.Apply(App("web", 3))
		m.AwaitReady(time.Minute, "web", 3)
		m.obey = func(h *Host, _ topology.MaintenanceStatus) {
			h.Stop()
			Sleep(30 * time.Second)
			h.Version = "2"
			h.Start()
		}
		req := api.MaintenanceRequest{
			Step: topology.StepUpgrade, All: true, Version: "2",
			Packages: []topology.AgentPackage{{Format: "deb", Arch: "amd64", Digest: "sha256:0"}},
		}
		m.begin(req)
		if st := m.finish(); st.Outcome != topology.MaintenanceDone || len(m.order) != 3 || len(m.History().Spans) != 3 {
			t.Fatalf("%s; orders went to %v; copies: %v", st, m.order, m.History().Spans)
		}
		req.Version = "broken"
		m.begin(req)
		if st := m.finish(); st.Outcome != topology.MaintenanceFailed || st.Why != "the new agent did not come up" || len(st.Pending) != 3 {
			t.Errorf("%+v", st)
		}
	})
}
