package virtual

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// agingWeb has three copies, each of which a rule restarts after some uptime.
func agingWeb(t *testing.T, m *Mesh, uptime int) {
	m.Form()
	m.AwaitVoters(60*time.Second, 3)
	web := Stubborn("web", 3, 3*time.Second)
	web.Reflexes = []intent.Reflex{{Name: "leak", When: fmt.Sprint("app.uptime_seconds > ", uptime), Act: []intent.Action{{Op: "restart"}}}}
	m.Apply(web)
	m.AwaitReady(30*time.Second, "web", 3)
}

func TestOneRuleHealsThreeHostsInTurn(t *testing.T) {
	Run(t, Config{Hosts: 3, Seed: 1}, func(t *testing.T, m *Mesh) {
		agingWeb(t, m, 180)
		Sleep(170 * time.Second)
		if least, fell := fewest(t, m, "web", 3*time.Minute); least != 2 || fell != 3 {
			t.Errorf("%d of 3 copies were ready at the least; restarts on %d hosts", least, fell)
		}
		if list, _ := acts(t, m); len(list) < 3 || list[1].at.Sub(list[0].at) < time.Minute {
			t.Errorf("the second host has not waited for the effect on the first: %+v", list)
		}
	})
}

func TestIneffectiveRuleStopsAndAlerts(t *testing.T) {
	Run(t, Config{Hosts: 3, Seed: 1}, func(t *testing.T, m *Mesh) {
		agingWeb(t, m, 20)
		hook := m.Webhook()
		m.Post("/v1/apply", api.ApplyRequest{Intents: intent.Intents{Notifies: []intent.Notify{{Name: "phone", URL: hook.URL}}}}, nil)
		Sleep(8 * time.Minute)

		list, _ := acts(t, m)
		if len(list) != 2 || list[0].host != list[1].host {
			t.Fatalf("want two tries on one host: %+v", list)
		}
		messages := hook.Take()
		if len(messages) != 1 || !strings.Contains(messages[0], "Reflex web/leak has given up on h1, h2 and h3") ||
			!strings.Contains(messages[0], "has not helped on host "+list[0].host) {
			t.Errorf("messages: %q", messages)
		}

		m.Apply(Stubborn("web", 3, 3*time.Second))
		m.Await(2*time.Minute, "the end is sent", func(context.Context) error {
			if messages = append(messages, hook.Take()...); len(messages) != 2 || !strings.Contains(messages[1], "RESOLVED") {
				return fmt.Errorf("messages: %q", messages)
			}
			return nil
		})
	})
}

// The first host falls silent after its action, and so does one that waits. That one acts by itself.
// The two that still reach each other stop.
func TestOnlyAnIsolatedHostActsAfterTheFirstHostToActGoesSilent(t *testing.T) {
	tiertest.Heavy(t, "takes seconds of CPU time")
	Run(t, Config{Hosts: 4, Seed: 1}, func(t *testing.T, m *Mesh) {
		m.Form()
		m.AwaitVoters(60*time.Second, 3)
		web := Stubborn("web", 4, 3*time.Second)
		web.Update.Parallel = 4
		web.Reflexes = []intent.Reflex{{Name: "leak", When: "app.uptime_seconds > 180", Act: []intent.Action{{Op: "restart"}}}}
		m.Apply(web)
		m.AwaitReady(30*time.Second, "web", 4)
		Sleep(200 * time.Second)

		list, _ := acts(t, m)
		if len(list) != 1 {
			t.Fatalf("want one action so far: %+v", list)
		}
		first := list[0].host
		alone := m.Hosts[slices.IndexFunc(m.Hosts, func(h *Host) bool { return h.Name != first })].Name
		m.CutLinks(func(from, to string) bool { return from == first || to == first || from == alone || to == alone })
		Sleep(2 * time.Minute)

		if list, refused := acts(t, m); len(list) != 2 || list[1].host != alone {
			t.Errorf("want an action on %s and one on %s: %+v; refused: %v", first, alone, list, refused)
		}
		m.Heal()
	})
}

func TestRuleRestartsAnAppAlthoughOtherHostsHaveNoCopyOfIt(t *testing.T) {
	Run(t, Config{Hosts: 4, Seed: 1}, func(t *testing.T, m *Mesh) {
		m.Form()
		m.Apply(App("cache", 1))
		m.AwaitReady(30*time.Second, "cache", 1)
		shed := intent.Reflex{Name: "shed", When: "peers.alive < 100", For: 10 * intent.Second, Act: []intent.Action{{Op: "restart", Target: "cache"}}}
		m.Post("/v1/apply", api.ApplyRequest{Intents: intent.Intents{Reflexes: []intent.Reflex{shed}}}, nil)
		Sleep(3 * time.Minute)

		list, refused := acts(t, m)
		if len(list) != 2 || slices.ContainsFunc(list, func(a act) bool { return a.Result != "ok" }) {
			t.Errorf("want two tries on the host of the copy: %+v", list)
		}
		if refused["this host has nothing to act on"] != 3 {
			t.Errorf("refused: %v", refused)
		}
	})
}
