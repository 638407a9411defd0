package virtual

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

func singleton(name string) intent.App {
	return intent.App{Name: name, Singleton: true, Run: intent.Run{Command: []string{"sleep"}}}
}

// alone checks that no two processes of a singleton ever ran at once. Unlike for other apps,
// no fault excuses an overlap.
func alone(t *testing.T, h History, app string) {
	t.Helper()
	for i, a := range h.Spans {
		for _, b := range h.Spans[i+1:] {
			la, lb := h.life(a), h.life(b)
			if a.Copy.App == app && b.Copy.App == app && max(la.from, lb.from) < min(la.to, lb.to) {
				t.Errorf("two of a singleton at once:\n  %s\n  %s", a, b)
			}
		}
	}
}

func (m *Mesh) drain(host string, undrain bool) {
	m.t.Helper()
	m.must("drain", m.Drain(m.t.Context(), host, undrain))
}

// moved waits until an app runs on a host other than from. It returns that host and how long
// the wait took.
func (m *Mesh) moved(within time.Duration, app, from string) (string, time.Duration) {
	m.t.Helper()
	var on string
	took := m.Await(within, app+" moved", func(context.Context) error {
		run := m.History().Running(app)
		if len(run) != 1 || run[0].Host == from {
			return fmt.Errorf("it runs as %v", run)
		}
		on = run[0].Host
		return nil
	})
	return on, took
}

// A singleton fails over within the window that plan prints, and never runs twice. Its host is
// cut off or switched off, and may be the leader.
func TestSingletonFailsOver(t *testing.T) {
	var alonePlain, withLeader figures
	seeds(t, 4, func(t *testing.T, seed uint64) {
		Run(t, Config{Hosts: 5, Seed: seed}, func(t *testing.T, m *Mesh) {
			m.Form()
			m.Apply(singleton("db"))
			m.AwaitReady(20*time.Second, "db", 1)
			if on := m.Host(m.History().Running("db")[0].Host); (seed-1)%4 > 1 && on == m.Leader() {
				on.Stop() // which hands leadership over
				on.Start()
				m.AwaitMembers(60*time.Second, 5)
			}
			begun := m.History().Running("db")[0].From
			Sleep(40 * time.Second)
			if run := m.History().Running("db"); len(run) != 1 || run[0].From != begun {
				t.Fatalf("with nothing wrong it was not left alone: %v", run)
			}
			holder := m.Host(m.History().Running("db")[0].Host)
			window := state.DefaultTimers().FailoverTime()
			lead := m.Leader() == holder
			if lead {
				window += state.LeaderWindow
			}
			if seed%2 == 0 {
				m.Isolate(holder)
			} else {
				holder.Crash()
			}
			on, took := m.moved(window, "db", holder.Name)
			if lead {
				withLeader.add(took)
			} else {
				alonePlain.add(took)
			}
			m.Heal()
			if !holder.Up() {
				holder.Start()
			}
			m.AwaitMembers(60*time.Second, 5)
			m.AwaitReady(30*time.Second, "db", 1)
			if run := m.History().Running("db"); run[0].Host != on {
				t.Errorf("the return of %s moved it from %s to %s", holder.Name, on, run[0].Host)
			}
			alone(t, m.History(), "db")
		})
	})
	alonePlain.hold(t, "singleton elsewhere", state.DefaultTimers().FailoverTime())
	withLeader.hold(t, "singleton elsewhere, its host having led", state.DefaultTimers().FailoverTime()+state.LeaderWindow)
}

// An agent restart, a drain, an upgrade and a change of leader interrupt a singleton only
// where necessary, and never run it twice.
func TestSingletonIsInterruptedOnlyWhenNecessary(t *testing.T) {
	seeds(t, 3, func(t *testing.T, seed uint64) {
		Run(t, Config{Hosts: 5, Seed: seed}, func(t *testing.T, m *Mesh) {
			m.Form()
			m.Apply(singleton("db"))
			m.AwaitReady(20*time.Second, "db", 1)
			before := m.History().Running("db")[0]
			holder := m.Host(before.Host)
			token := func() uint64 {
				ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
				defer cancel()
				st, err := m.Status(ctx, "db")
				if err != nil || len(st.Copies) != 1 {
					t.Fatalf("status: %+v, %v", st, err)
				}
				return st.Copies[0].Token
			}
			first := token()
			holder.Kill() // the lease outlives an agent that is back in time
			Sleep(time.Second)
			holder.Start()
			m.AwaitMembers(60*time.Second, 5)
			Sleep(30 * time.Second)
			if run := m.History().Running("db"); len(run) != 1 || run[0].Pid != before.Pid || token() != first {
				t.Errorf("a restart of the agent: %v, was %v", run, before)
			}
			if leader := m.Leader(); leader != holder {
				leader.Kill()
				m.AwaitMembers(60*time.Second, 4)
				Sleep(30 * time.Second)
				if run := m.History().Running("db"); len(run) != 1 || run[0].Pid != before.Pid || token() != first {
					t.Errorf("a change of leader: %v, was %v", run, before)
				}
				leader.Start()
				m.AwaitMembers(60*time.Second, 5)
			}
			m.drain(holder.Name, false)
			on, took := m.moved(10*time.Second, "db", holder.Name)
			t.Logf("drained in %s", took)
			if next := token(); next <= first {
				t.Errorf("token %d after %d", next, first)
			}
			app := singleton("db")
			app.Run.Env = map[string]string{"V": "2"}
			version := m.History().Running("db")[0].Version
			m.Apply(app)
			m.Await(30*time.Second, "upgraded", func(context.Context) error {
				if run := m.History().Running("db"); len(run) != 1 || run[0].Version == version || run[0].Host != on {
					return fmt.Errorf("%v", run)
				}
				return nil
			})
			if err := m.Delete(t.Context(), "db"); err != nil {
				t.Fatal(err)
			}
			m.Await(30*time.Second, "gone", func(ctx context.Context) error { return m.Gone(ctx, "db") })
			m.Apply(singleton("db"))
			m.AwaitReady(20*time.Second, "db", 1)
			alone(t, m.History(), "db")
		})
	})
}

// The agent of a singleton's host restarts at any moment between two renewals of the
// lease, as in an upgrade. It knows no other host when it starts, and renews in time.
func TestSingletonIsKeptOverRestartsOfItsAgent(t *testing.T) {
	Run(t, Config{Hosts: 3, Seed: 1}, func(t *testing.T, m *Mesh) {
		m.Form()
		m.Apply(singleton("db"))
		m.AwaitReady(20*time.Second, "db", 1)
		before := m.History().Running("db")[0]
		holder := m.Host(before.Host)
		renew := state.DefaultTimers().RenewInterval()
		for after := time.Duration(0); after < renew; after += renew / 8 {
			Sleep(renew + after)
			holder.Kill()
			Sleep(3 * time.Second)
			holder.Start()
			m.AwaitMembers(60*time.Second, 3)
			Sleep(2 * renew)
			if run := m.History().Running("db"); len(run) != 1 || run[0].Pid != before.Pid {
				t.Fatalf("after %s: %v, was %v", after, run, before)
			}
		}
	})
}

// An agent stops in order at any moment between two renewals, as in an upgrade or for its host blocks. In a mesh of one
// or two hosts it may be the only voter, without which no lease is renewed.
func TestSingletonKeepsRunningThroughGracefulAgentRestarts(t *testing.T) {
	tiertest.Heavy(t, "takes seconds of CPU time")
	for name, c := range map[string]struct {
		hosts  int
		holder string
		away   time.Duration // how long the agent of h1 stays stopped
	}{
		"one host":                       {1, "h1", 4 * time.Second},
		"on the only voter":              {2, "h1", 4 * time.Second},
		"on one of three voters":         {3, "h1", 4 * time.Second},
		"on the host beside the restart": {2, "h2", time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := Config{Hosts: c.hosts, Seed: 1, Labels: map[string]map[string]string{c.holder: {"role": "db"}}}
			Run(t, cfg, func(t *testing.T, m *Mesh) {
				m.Form()
				db := singleton("db")
				db.Place.Require = []string{"role == 'db'"}
				m.Apply(db)
				m.AwaitReady(20*time.Second, "db", 1)
				renew := state.DefaultTimers().RenewInterval()
				for after := time.Duration(0); after < renew; after += renew / 8 {
					Sleep(2*renew + after)
					m.Host("h1").Stop()
					Sleep(c.away)
					m.Host("h1").Start()
					m.AwaitMembers(60*time.Second, c.hosts)
				}
				Sleep(2 * renew)
				if h := m.History(); len(h.Spans) != 1 || len(h.Running("db")) != 1 {
					t.Errorf("the singleton was stopped: %v", h.Spans)
				}
			})
		})
	}
}

// A host that shuts down gives its lease back once the copy has ended, so nobody waits for the
// lease. The copy ignores its stop signal, and the host leads in every second run.
func TestHostShutdownReleasesTheLeaseOfItsSingleton(t *testing.T) {
	const grace = 4 * time.Second
	seeds(t, 4, func(t *testing.T, seed uint64) {
		Run(t, Config{Hosts: 3, Seed: seed}, func(t *testing.T, m *Mesh) {
			m.Form()
			db := Stubborn("db", 1, grace)
			db.Count, db.Singleton = nil, true
			m.Apply(db)
			m.AwaitReady(20*time.Second, "db", 1)
			holder := m.Host(m.History().Running("db")[0].Host)
			for (m.Leader() == holder) != (seed%2 == 0) {
				leader := m.Leader()
				leader.Stop() // which hands leadership over
				leader.Start()
				m.AwaitMembers(60*time.Second, 3)
				m.AwaitReady(30*time.Second, "db", 1)
			}
			if on := m.History().Running("db")[0].Host; on != holder.Name {
				t.Fatalf("a restart of an agent moved it from %s to %s", holder.Name, on)
			}
			begun := time.Now()
			holder.ShutDown()
			if took := time.Since(begun); took < grace {
				t.Errorf("the agent ended after %s, before its singleton", took)
			}
			m.moved(3*time.Second, "db", holder.Name)
			holder.Start()
			m.AwaitMembers(60*time.Second, 3)
			m.AwaitReady(30*time.Second, "db", 1)
			alone(t, m.History(), "db")
		})
	})
}

// A frozen singleton waits for its host, also if that shuts down in order.
func TestFrozenMeshDoesNotMoveASingletonWhoseHostShutsDown(t *testing.T) {
	Run(t, Config{Hosts: 3, Seed: 1}, func(t *testing.T, m *Mesh) {
		m.Form()
		m.Apply(singleton("db"))
		m.AwaitReady(20*time.Second, "db", 1)
		holder := m.Host(m.History().Running("db")[0].Host)
		post(m, "/v1/freeze", nil, api.FreezeRequest{})
		awaitFrozen(m, 10*time.Second, 3, m.Hosts...)
		holder.ShutDown()
		Sleep(time.Minute)
		if run := m.History().Running("db"); len(run) > 0 {
			t.Errorf("it runs as %v", run)
		}
	})
}
