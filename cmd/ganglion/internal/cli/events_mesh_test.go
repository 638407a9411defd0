package cli

import (
	"encoding/json"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/integration/virtual"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

func TestEventsOfAnAppAreThoseThatTheWholeListHas(t *testing.T) {
	virtual.Run(t, virtual.Config{Hosts: 3, Seed: 1}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		m.Apply(virtual.App("web", 3), virtual.App("web2", 1))
		m.AwaitReady(time.Minute, "web", 3)
		limited := m.Login(api.TokenRequest{Role: "operator", Name: "ann", Can: topology.CanRead, Apps: []string{"web"}})
		virtual.Sleep(time.Minute)
		read := func(from *wire.Client, query url.Values, keep func(subject string) bool) (text string) {
			err := from.Stream(t.Context(), "/v1/events", query, func(line []byte) bool {
				if e, _ := events.Parse(line); keep(e.Subject) {
					text += string(line) + "\n"
				}
				return true
			})
			if err != nil {
				t.Fatal(err)
			}
			return text
		}
		keepAll := func(string) bool { return true }

		ofWeb := read(m.Up()[0].Client, nil, func(subject string) bool { return strings.Split(subject, "/")[1] == "web" })
		if strings.Count(ofWeb, "app.ready") != 3 {
			t.Fatalf("the events of web: %s", ofWeb)
		}
		got, _ := onMesh(t, m, "", "events", "web", "-o", "json")
		want(t, "command", got.out, ofWeb)
		want(t, "route", read(m.Up()[1].Client, url.Values{"app": {"web"}}, keepAll), ofWeb)
		want(t, "limited token", read(limited, url.Values{"app": {"web", "web2"}}, keepAll), ofWeb)
		want(t, "limited token, another app", read(limited, url.Values{"app": {"web2"}}, keepAll), "")
	})
}

func TestEventsOfAnAppAreSelectedBesideAnAgentThatSendsAll(t *testing.T) {
	line := `{"specversion":"1.0","id":"01A","source":"/hosts/h1","type":"dev.ganglion.app.ready","subject":"app/web/2","data":{}}`
	f := newFakeAgent(t)
	f.answer("/v1/sets", api.Sets{Apps: []api.SetApp{{App: "web"}}})
	f.answer("/v1/events", lines{text: []string{strings.ReplaceAll(line, "web", "db"), line}})
	want(t, "events", f.run("events", "web", "-o", "json").out, line+"\n")
	r, _ := f.request("/v1/events")
	want(t, "query", r.URL.RawQuery, "app=web")
}

func TestWhyFollowsACrashLoopToItsLimitAndSaysSo(t *testing.T) {
	virtual.Run(t, virtual.Config{Hosts: 1, Seed: 1}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		app := virtual.App("web", 1)
		app.Run.Command = []string{"exit", "1"}
		m.Apply(app)
		const note = "earlier causes are left out"
		virtual.Sleep(time.Second)
		if got, _ := onMesh(t, m, "", "why", "web"); got.code != 0 || strings.Contains(got.errs, note) {
			t.Errorf("a short chain: %+v", got)
		}

		virtual.Sleep(20 * time.Minute)
		got, _ := onMesh(t, m, "", "why", "web/0", "-o", "json")
		var chain []events.Event
		if err := json.Unmarshal([]byte(got.out), &chain); err != nil || !strings.Contains(got.errs, note) {
			t.Fatalf("a long chain: %+v", got)
		}
		chain = slices.DeleteFunc(chain, func(e events.Event) bool { return e.Kind() == "intent.applied" || e.Kind() == "app.placed" })
		if len(chain) != 33 {
			t.Fatalf("%d events, want the last and 32 causes: %s", len(chain), got.out)
		}

		// One request to the host brings the whole chain.
		var fromHost []events.Event
		err := m.Get(t.Context(), "/v1/local/why", url.Values{"id": {chain[32].ID}, "causes": {"32"}}, &fromHost)
		if err != nil || !slices.EqualFunc(fromHost, chain, func(a, b events.Event) bool { return a.ID == b.ID }) {
			t.Errorf("the host sent %d events: %v", len(fromHost), err)
		}
	})
}

func TestWhyOfAProjectExplainsAnAutomaticRollback(t *testing.T) {
	onMeshWithPassword(t, func(t *testing.T, m *virtual.Mesh) {
		db := virtual.App("shop-db", 1)
		expect(t, m, 0, "", webRelease(t, "1", db), applyShop)
		db.Run.Env = map[string]string{"V": "2"}
		expect(t, m, exitFailed, "", webRelease(t, "bad", db), applyShop)
		virtual.Sleep(time.Minute)
		expect(t, m, 0, "of shop-web failed and was rolled back", "", "why shop")

		expect(t, m, 0, "", webRelease(t, "3", db), applyShop)
		expect(t, m, 0, "As declared: shop-db, shop-web", "", "why shop")
	})
}
