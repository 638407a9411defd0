package virtual

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
)

// steps returns the leaders' events about a staged reflex. dry counts, by host, the actions
// that were only observed because the rule was not yet in force.
func steps(t *testing.T, m *Mesh, rule string) (list []events.ReflexStaged, reverted []events.ReflexReverted, dry map[string]int) {
	t.Helper()
	dry = map[string]int{}
	for _, h := range m.Hosts {
		err := h.Stream(t.Context(), "/v1/local/events", url.Values{"since": {"24h"}, "filter": {"reflex." + rule + ".>"}}, func(line []byte) bool {
			var e events.Event
			var staged events.ReflexStaged
			var back events.ReflexReverted
			var seen events.ReflexObserved

			err := json.Unmarshal(line, &e)
			switch e.Type {
			case "dev.ganglion.reflex.staged":
				err = errors.Join(err, json.Unmarshal(e.Data, &staged))
				list = append(list, staged)
			case "dev.ganglion.reflex.reverted":
				err = errors.Join(err, json.Unmarshal(e.Data, &back))
				reverted = append(reverted, back)
			case "dev.ganglion.reflex.observed":
				err = errors.Join(err, json.Unmarshal(e.Data, &seen))
				if strings.HasPrefix(seen.Reason, "not yet in force on this host") {
					dry[h.Name]++
				}
			}
			if err != nil {
				t.Fatal(err)
			}
			return true
		})
		if err != nil {
			t.Fatal(err)
		}
	}

	return list, reverted, dry
}

// declare declares reflexes outside of apps.
func declare(t *testing.T, m *Mesh, list ...intent.Reflex) (resp api.ApplyResponse) {
	t.Helper()
	m.Post("/v1/apply", api.ApplyRequest{Intents: intent.Intents{Reflexes: list}}, &resp)
	return resp
}

// stageOf returns the stage of a reflex.
func stageOf(ctx context.Context, m *Mesh, name string) (string, error) {
	var list []api.Reflex
	if err := m.Get(ctx, "/v1/reflexes", nil, &list); err != nil {
		return "", err
	}
	for _, r := range list {
		if r.Name == name {
			return r.Stage, nil
		}
	}
	return "", fmt.Errorf("there is no reflex %s", name)
}

// TestNewRuleActsOnOneHostBeforeItRollsOut: a rule that fires wherever an app runs acts only on the first host, and
// only observes on the app's next host. It comes into force everywhere on time although the
// leader dies. A new version that fires on many hosts at once and does not help is reverted after
// its action on the first host, and the former version stays.
func TestNewRuleActsOnOneHostBeforeItRollsOut(t *testing.T) {
	tiertest.Slow(t, "takes seconds of CPU time for one history")
	zones := map[string]map[string]string{"h1": {"zone": "a"}, "h2": {"zone": "a"}, "h3": {"zone": "b"}, "h4": {"zone": "b"}, "h5": {"zone": "b"}}
	Run(t, Config{Hosts: 5, Seed: 18, Surge: 1, Labels: zones}, func(t *testing.T, m *Mesh) {
		m.Form()
		m.AwaitVoters(60*time.Second, 3)
		const bake = time.Minute
		if err := m.Set(t.Context(), api.MeshSettings{ReflexStage: bake.String()}); err != nil {
			t.Fatal(err)
		}
		app := App("web", 1)
		app.Place.Require = []string{"zone == 'b'"} // the first host must not be the leader, which dies
		if m.Leader().Name > "h2" {
			app.Place.Require[0] = "zone == 'a'"
		}
		m.Apply(app)
		m.AwaitReady(30*time.Second, "web", 1)
		rule := intent.Reflex{
			Name: "flee", Scope: "app:web", When: "app.copies > 0", For: intent.Duration(5 * time.Second), Act: []intent.Action{{Op: "evict"}},
			Limit: "100/10m", Cooldown: intent.Duration(5 * time.Second),
		}
		if resp := declare(t, m, rule); len(resp.Staged) != 1 || resp.Staged[0] != "flee" || resp.Stage != "1m0s" && resp.Stage != "1m" {
			t.Errorf("apply says %+v", resp)
		}
		began := time.Now()
		m.Await(30*time.Second, "a first act", func(context.Context) error {
			if list, refused := acts(t, m); len(list) == 0 {
				return fmt.Errorf("refused: %v", refused)
			}
			return nil
		})
		m.Leader().Kill()
		Sleep(bake/2 - time.Since(began))
		for _, h := range m.Hosts {
			if !h.Up() {
				h.Start()
			}
		}
		list, dry := firstStage(t, m)
		m.Await(4*bake, "in force everywhere", func(ctx context.Context) error {
			stage, err := stageOf(ctx, m, "flee")
			if err == nil && stage != "" {
				err = errors.New(stage)
			}
			return err
		})
		if took := time.Since(began); took < 3*bake-time.Second || took > 3*bake+40*time.Second {
			t.Errorf("it took %s", took)
		}
		told, reverted, _ := steps(t, m, "flee")
		if len(reverted) > 0 || len(told) < 4 || told[0].Stage != "host" || dry == 0 {
			t.Errorf("told %+v, taken back %+v, dry %d", told, reverted, dry)
		}
		withinBudget(t, list, 5)
		takenBack(t, m, rule, len(list))
	})
}

// firstStage checks the actions taken while a rule is in force on one host.
func firstStage(t *testing.T, m *Mesh) (list []act, dry int) {
	t.Helper()
	told, _, quiet := steps(t, m, "flee")
	list, _ = acts(t, m)
	for _, s := range told {
		if s.Stage != "host" || len(s.Hosts) != 1 {
			t.Errorf("in half the time of the first stage: %+v", s)
		}
	}
	for _, a := range list {
		if len(told) == 0 || a.host != told[0].Hosts[0] || a.Result != "ok" {
			t.Errorf("%+v, of %+v", a, told)
		}
	}
	for host, n := range quiet {
		if host != told[0].Hosts[0] { // the first host also observes until it is chosen
			dry += n
		}
	}
	return list, dry
}

// takenBack changes the rule so that it fires on all hosts, and checks that only one acts.
func takenBack(t *testing.T, m *Mesh, rule intent.Reflex, before int) {
	t.Helper()
	m.Apply(App("web", 0))
	Sleep(8 * time.Minute) // until the action budget has its token again

	bad := rule
	bad.Scope, bad.When, bad.Act = "host", "peers.alive < 100", []intent.Action{{Op: "drain_self"}}
	declare(t, m, bad)
	m.Await(2*time.Minute, "taken back", func(ctx context.Context) error {
		stage, err := stageOf(ctx, m, "flee")
		if err == nil && !strings.HasPrefix(stage, "taken back: ") {
			err = errors.New(stage)
		}
		return err
	})
	Sleep(2 * time.Minute)
	_, reverted, _ := steps(t, m, "flee")
	if len(reverted) != 1 || !reverted[0].Former || !strings.Contains(reverted[0].Reason, "the same rule fires on other hosts") {
		t.Errorf("taken back: %+v", reverted)
	}
	list, _ := acts(t, m)
	if len(list) != before+1 || !strings.HasPrefix(list[before].Action, "drain_self") {
		t.Errorf("%d acts before, and now %+v", before, list)
	}
	withinBudget(t, list, 5)
	var local []api.LocalReflex
	if err := m.Hosts[0].Get(t.Context(), "/v1/local/reflexes", nil, &local); err != nil {
		t.Fatal(err)
	}
	if len(local) != 2 || local[0].Name != "flee" || local[0].Scope != rule.Scope || !strings.HasPrefix(local[1].Stage, "taken back") {
		t.Errorf("%d acts before; on the host: %+v", before, local)
	}

	var hosts []api.Host
	if err := m.Hosts[0].Get(t.Context(), "/v1/hosts", nil, &hosts); err != nil {
		t.Fatal(err)
	}
	if found := troubles.ReflexTroubles(hosts, time.Now()); len(found) != 1 || found[0].Kind != troubles.ReflexTakenBack {
		t.Errorf("the troubles are %+v", found)
	}
}
