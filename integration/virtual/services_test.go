package virtual

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

func served(name string, count int) intent.App {
	app := App(name, count)
	app.Ports = map[string]intent.Port{"http": {}}
	return app
}

// reachesAll returns an error unless each host has a backend for each app, and all its backends run.
func reachesAll(ctx context.Context, m *Mesh, apps ...string) error {
	for _, h := range m.Up() {
		var have api.Services
		if err := h.Get(ctx, "/v1/local/services", nil, &have); err != nil {
			return err
		}
		for _, app := range apps {
			service, _ := have.Service(app)
			port, _ := service.Port("http")
			if len(port.Backends) == 0 {
				return fmt.Errorf("%s has no backend of %s", h.Name, app)
			}
			for _, b := range port.Backends {
				if k := m.Host(b.Host).Kernel(); k == nil || !slices.ContainsFunc(k.Running(), func(i workload.Instance) bool {
					return i.Spec.ID == workload.CopyID{App: app, N: b.N} && i.Spec.Env["PORT_HTTP"] == fmt.Sprint(b.Addr.Port())
				}) {
					return fmt.Errorf("%s sends to %s/%d at %s, where it does not run", h.Name, app, b.N, b.Addr)
				}
			}
		}
	}
	return nil
}

// Each host in turn is cut off for 30 s. Copies move meanwhile, and a singleton is fenced.
func TestServicesRecoverAfterAPartition(t *testing.T) {
	tiertest.Slow(t, "takes seconds of CPU time for one history")
	var took figures
	seeds(t, 1, func(t *testing.T, seed uint64) {
		Run(t, Config{Hosts: 5, Seed: seed}, func(t *testing.T, m *Mesh) {
			m.Form()
			one, kept, each := served("one", 1), served("kept", 1), served("each", 1)
			one.Count, one.Singleton = nil, true
			kept.Disconnect.Policy = intent.DisconnectKeep
			each.Count, each.PerHost = nil, true
			m.Apply(served("web", 3), served("lone", 1), one, kept, each)
			all := func(ctx context.Context) error { return reachesAll(ctx, m, "web", "lone", "one", "kept", "each") }
			m.Await(time.Minute, "all hosts reach all apps", all)
			for i := range 25 {
				h := m.Hosts[i%len(m.Hosts)]
				m.Isolate(h)
				Sleep(30 * time.Second)
				m.Heal()
				took.add(m.Await(5*time.Second, fmt.Sprintf("cut %d, of %s", i, h.Name), all))
				Sleep(5 * time.Second)
				if err := all(t.Context()); err != nil {
					t.Fatalf("cut %d, five seconds later: %v", i, err)
				}
			}
		})
	})
	took.hold(t, "from a heal until all hosts reach all apps", 5*time.Second)
}

// The table neither waits for a report nor empties while agents and leaders come and go.
func TestServicesOutliveAgentsAndLeaders(t *testing.T) {
	tiertest.Heavy(t, "takes seconds of CPU time")
	seeds(t, 2, func(t *testing.T, seed uint64) {
		Run(t, Config{Hosts: 5, Seed: seed}, func(t *testing.T, m *Mesh) {
			m.Form()
			db := served("db", 1)
			db.Disconnect.Policy = intent.DisconnectKeep
			m.Apply(db)
			m.AwaitReady(time.Minute, "db", 1)
			all := func(ctx context.Context) error { return reachesAll(ctx, m, "db") }
			m.Await(200*time.Millisecond, "a ready copy reaches all hosts", all)
			Sleep(2 * time.Second) // the table is on disk
			always := func(what string, d time.Duration) {
				t.Helper()
				for range d / (5 * time.Millisecond) {
					Sleep(5 * time.Millisecond)
					if err := all(t.Context()); err != nil {
						t.Fatalf("%s: %v", what, err)
					}
				}
			}
			for _, h := range m.Hosts {
				h.Kill()
				h.Start()
				always("after a restart of "+h.Name, 2*time.Second)
			}
			for _, h := range m.Hosts {
				h.Kill()
			}
			last := m.Hosts[len(m.Hosts)-1]
			last.Start()
			always("on "+last.Name+" alone", 3*time.Second)
		})
	})
}

// After a power cut the stored table says that db is ready, and its host boots last.
func TestAfterAPowerCutAppsStartInOrder(t *testing.T) {
	labels := map[string]map[string]string{"h3": {"db": "yes"}}
	Run(t, Config{Hosts: 3, Labels: labels}, func(t *testing.T, m *Mesh) {
		m.Form()
		db, shop := served("db", 1), App("shop", 1)
		db.Place.Require, shop.Place.Require = []string{"db == 'yes'"}, []string{"db == ''"}
		shop.After, shop.Run.Env = []string{"db"}, map[string]string{"DB": "${app.db.http}"}
		m.Apply(db, shop)
		m.AwaitReady(time.Minute, "shop", 1)
		Sleep(10 * time.Second)
		for _, h := range m.Hosts {
			h.Crash()
		}
		m.Host("h1").Start()
		m.Host("h2").Start()
		if Sleep(40 * time.Second); len(m.History().Running("shop")) != 0 {
			t.Fatal("shop runs before db")
		}
		m.Host("h3").Start()
		m.AwaitReady(10*time.Second, "shop", 1)
		for _, h := range m.Hosts[:2] {
			for _, started := range h.Kernel().Starts() {
				if got := started.Spec.Env["DB"]; got != "198.19.0.1:80" {
					t.Errorf("DB=%s", got)
				}
			}
		}
	})
}
