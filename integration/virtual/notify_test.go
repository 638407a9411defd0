package virtual

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// hook is a Webhook with expectations.
type hook struct {
	*Webhook
	m *Mesh
}

// expect checks that the messages since the last call are one for each of want, and contain it.
func (k *hook) expect(want ...string) {
	k.m.t.Helper()
	got := k.Take()
	if k.m.t.Logf("the webhook got %q", got); !slices.EqualFunc(got, want, strings.Contains) {
		k.m.t.Fatalf("want %q", want)
	}
}

// withHook runs a mesh with a notify declaration whose address is a secret, and whose hold is 30 s.
func withHook(t *testing.T, hosts int, f func(t *testing.T, m *Mesh, k *hook)) {
	Run(t, Config{Hosts: hosts, Seed: 1, Surge: 1}, func(t *testing.T, m *Mesh) {
		k := &hook{m.Webhook(), m}
		m.Form()
		m.setSecret(k.URL + "\n")
		in := intent.Intents{Notifies: []intent.Notify{{Name: "ops", URLSecret: "pw", After: 30 * intent.Second}}}
		m.Post("/v1/apply", api.ApplyRequest{Intents: in}, nil)
		Sleep(20 * time.Second) // for the Raft server of the second host of two
		f(t, m, k)
	})
}

// crash ends the only copy of an app on a host whenever it runs, for a time.
func crash(h *Host, app string, d time.Duration) {
	const every = workload.DefaultSettle / 2 // a moment of readiness would start the delay of an alert anew
	for range d / every {
		h.Kernel().Exit(workload.CopyID{App: app}, 1)
		Sleep(every)
	}
}

func TestWebhookInSeveralNotifyBlocksGetsEachAlertOnce(t *testing.T) {
	withHook(t, 1, func(t *testing.T, m *Mesh, k *hook) {
		same := intent.Notify{Name: "second", URLSecret: "pw", After: 30 * intent.Second}
		limited := intent.Notify{Name: "of-blog", URLSecret: "pw", After: 30 * intent.Second, OnlySet: true}
		m.Post("/v1/apply", api.ApplyRequest{Set: "blog", Intents: intent.Intents{Notifies: []intent.Notify{same, limited}}}, nil)
		m.Apply(App("web", 1))
		m.AwaitReady(time.Minute, "web", 1)
		Sleep(time.Minute)

		crash(m.Leader(), "web", 2*time.Minute)
		k.expect("App web is down")
	})
}

func TestAlertIsSentOnceAcrossElections(t *testing.T) {
	tiertest.Slow(t, "takes seconds of CPU time")
	withHook(t, 3, func(t *testing.T, m *Mesh, k *hook) {
		home := m.but(m.Leader())[0]
		web := App("web", 1)
		web.Place.Host, web.Restart.BackoffMax = home.Name, 20*intent.Second
		m.Apply(web)
		m.AwaitReady(time.Minute, "web", 1)
		Sleep(time.Minute)
		web.Run.Env = map[string]string{"V": "2"}
		m.Apply(web)
		Sleep(time.Minute)
		crash(home, "web", 3*time.Second)
		Sleep(time.Minute)
		k.expect()

		crash(home, "web", 2*time.Minute)
		k.expect("App web is down: no copy is ready.\nweb/0 on " + home.Name)
		for range 2 {
			leader := m.Leader()
			leader.Kill()
			Sleep(10 * time.Second)
			leader.Start()
			crash(home, "web", 90*time.Second)
		}
		k.expect()

		k.SetDown(true)
		Sleep(90 * time.Second)
		about, err := m.About(t.Context())
		if got := fmt.Sprint(about.Notifies); err != nil || !strings.Contains(got, "ops 0 1 ") || !strings.Contains(got, "503") || strings.Contains(got, "topic") {
			t.Errorf("while the webhook is down: %s, %v", got, err)
		}
		leader := m.Leader()
		leader.Kill()
		k.SetDown(false)
		Sleep(30 * time.Second)
		leader.Start()
		Sleep(time.Minute)
		k.expect("RESOLVED in ")
		if about, err = m.About(t.Context()); err != nil || !slices.Equal(about.Notifies, []api.NotifyStatus{{Name: "ops"}}) {
			t.Errorf("afterwards: %+v, %v", about.Notifies, err)
		}
	})
}

func TestSurvivingVoterAlertsOnQuorumLoss(t *testing.T) {
	for _, c := range []struct {
		hosts, lost int
		recover     bool
		want        string
	}{
		{3, 2, false, "2 of 3 voters are lost"},
		{2, 1, true, "the only voter is lost"},
		{7, 3, false, "3 of 5 voters are lost"},
	} {
		t.Run(fmt.Sprint(c.hosts, " hosts"), func(t *testing.T) {
			if c.hosts > 3 {
				tiertest.Slow(t, "takes seconds of CPU time")
			}
			withHook(t, c.hosts, func(t *testing.T, m *Mesh, k *hook) {
				voters := []*Host{m.Leader()}
				for _, name := range m.AwaitVoters(time.Minute, targetVoters(c.hosts)) {
					if name != voters[0].Name {
						voters = append(voters, m.Host(name))
					}
				}
				lost := voters[:c.lost]
				if c.hosts > 3 { // hosts without a Raft server send nothing, and their search for a leader is slow to simulate
					lost = slices.Concat(lost, m.but(voters...))
				}
				for _, h := range lost {
					h.Crash()
				}
				Sleep(2 * time.Minute)
				k.expect(c.want)
				for _, h := range m.Up() {
					h.Kill()
					h.Start()
					Sleep(5 * time.Second)
				}
				Sleep(90 * time.Second)
				k.expect()
				if c.recover {
					m.recoverAt(m.Up()[0], lost...)
				} else {
					for _, h := range lost {
						h.Start()
					}
				}
				Sleep(90 * time.Second)
				k.expect("RESOLVED in ")
			})
		})
	}
}

func TestCutOffVoterAlertsOnlyIfNoReachableHostKnowsALeader(t *testing.T) {
	tiertest.Slow(t, "takes seconds of CPU time")
	withHook(t, 3, func(t *testing.T, m *Mesh, k *hook) {
		leader := m.Leader()
		lone := m.but(leader)[0].Name
		m.CutLinks(func(from, to string) bool {
			return from == lone && to == leader.Name || from == leader.Name && to == lone
		})
		Sleep(2 * time.Minute)
		k.expect() // the third host shows that there is a leader

		m.CutLinks(func(from, to string) bool { return (from == lone) != (to == lone) && from != "hook" && to != "hook" })
		Sleep(2 * time.Minute)
		k.expect("If only " + lone + " is cut off, the other hosts work on.")
		m.Heal()
		Sleep(90 * time.Second)
		k.expect(": Host " + lone + " reaches no leader")
	})
}

func TestLostHostCausesOneAlert(t *testing.T) {
	withHook(t, 4, func(t *testing.T, m *Mesh, k *hook) {
		all, home := &hook{m.Webhook(), m}, m.but(m.Leader())[0]
		db, files := App("db", 1), App("files", 1)
		db.Place.Host, files.Place.Host = home.Name, home.Name
		m.Apply(db, files)
		in := intent.Intents{Notifies: []intent.Notify{{Name: "all", URL: all.URL, Level: intent.NotifyWarning, After: intent.Minute}}}
		m.Post("/v1/apply", api.ApplyRequest{Intents: in}, nil)
		Sleep(time.Minute)
		home.Crash()
		Sleep(3 * time.Minute)
		k.expect("CRITICAL in virtual: Host " + home.Name + " is lost.\n- App db is down")
		if got := strings.Join(all.Take(), "\n"); strings.Count(got, " in virtual") != 1 || !strings.Contains(got, "- App files is down") {
			t.Errorf("with warnings: %s", got)
		}
	})
}

func TestHeartbeatStopsOnAProblemOrQuorumLoss(t *testing.T) {
	withHook(t, 3, func(t *testing.T, m *Mesh, _ *hook) {
		beat, home := m.Webhook(), m.but(m.Leader())[0]
		calls := func(least, most int) {
			t.Helper()
			if got := beat.Take(); len(got) < least || len(got) > most || len(got) > 0 && got[0] != "GET" {
				t.Fatalf("the calls are %q, want %d to %d", got, least, most)
			}
		}
		web := App("web", 1)
		web.Place.Host, web.Restart.BackoffMax = home.Name, 20*intent.Second
		m.Apply(web)
		in := intent.Intents{Notifies: []intent.Notify{{Name: "alive", URL: beat.URL, Heartbeat: 30 * intent.Second, After: intent.Minute}}}
		m.Post("/v1/apply", api.ApplyRequest{Intents: in}, nil)
		Sleep(2 * time.Minute)
		calls(4, 5)
		crash(home, "web", 2*time.Minute)
		calls(1, 3)
		leader := m.Leader()
		leader.Kill()
		crash(home, "web", time.Minute)
		calls(0, 0)
		Sleep(2 * time.Minute)
		calls(1, 4)
		home.Crash() // with it goes the quorum
		Sleep(2 * time.Minute)
		calls(0, 0)
	})
}

func TestFailingRequestsRaiseAnAlert(t *testing.T) {
	v := newVisitors()
	Run(t, Config{Hosts: 3, Surge: 3, Traffic: v.count}, func(t *testing.T, m *Mesh) {
		k := &hook{m.Webhook(), m}
		m.Form()
		m.Post("/v1/apply", api.ApplyRequest{Intents: intent.Intents{Notifies: []intent.Notify{{Name: "ops", URL: k.URL, After: intent.Minute}}}}, nil)
		good, bad := routedApp(2, "1"), routedApp(2, "2")
		good.Update.MaxErrorRate, bad.Update.MaxErrorRate = 0, 0
		v.with(func() { v.broken = bad.Version() })
		m.Apply(good)
		Sleep(2 * time.Minute)
		k.expect()
		m.Apply(bad)
		Sleep(90 * time.Second)
		k.expect("CRITICAL in virtual: Most requests to web fail.")
		leader := m.Leader()
		leader.Kill()
		Sleep(10 * time.Second)
		leader.Start()
		Sleep(2 * time.Minute)
		k.expect()
		m.Apply(good)
		Sleep(2 * time.Minute)
		k.expect("RESOLVED in virtual")
	})
}
