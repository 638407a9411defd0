package virtual

import (
	"context"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/ingress/proxy"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// Healing may lose this many more requests: a share of all, and a few besides. Two runs of a history differ by chance, and a
// peak finds a diverted copy idle for some seconds.
// It may lose no more sessions or keys. world.mayEnd and clients.couldServe say which of those count. Writes are counted each
// second, at instants that a restart of an agent shifts.
const (
	toleratedPercent  = 5
	toleratedRequests = 10
	toleratedWrites   = 2
)

// healingApps returns api, a shop with sessions in memory, a cache with keys in memory, and an app that may fill its disk.
func healingApps(h healingHistory) []intent.App {
	routed := func(name string, count int, hasCheck bool) intent.App {
		a := served(name, count)
		a.Routes = []intent.Route{{Name: name + ".example.com", Port: "http", TLS: intent.TLSOff, Sticky: name == "shop"}}
		if hasCheck {
			a.Checks = []intent.Check{{Type: intent.CheckHTTP, Path: "/health"}}
		}
		return a
	}
	return []intent.App{routed("api", apiCopies, h.hasCheck), routed("shop", 3, true), routed("cache", 1, false), App("spool", 1)}
}

// runHistory runs a history on a new mesh, and returns its losses. after, if not nil, sees the mesh at the end.
func runHistory(t *testing.T, h healingHistory, seed uint64, healing bool, after func(*testing.T, *world)) (lost losses) {
	w := newWorld(h)
	Run(t, w.config(seed), func(t *testing.T, m *Mesh) {
		w.mesh = m
		w.startIngresses()
		states := map[string]hostState{}
		w.deploy(healing, states)

		ctx, cancel := context.WithCancel(t.Context())
		c := &clients{world: w, healing: healing, ctx: ctx, random: rand.New(rand.NewPCG(seed, 1)), turns: map[string]int{}, cache: map[string]*process{}}
		for i := range c.users {
			c.users[i] = visitor{number: i, host: w.hosts[i%3]}
		}
		for tick := range int(h.length() / worldTick) {
			w.step(states)
			c.send(tick)
			Sleep(worldTick)
		}

		Sleep(2*clientTimeout + worldTick)
		cancel()
		w.running.Wait()
		if lost = w.lost; after != nil {
			after(t, w)
		}
		for _, s := range w.ingresses {
			s.SetTable(proxy.Table{})
		}
	})
	return lost
}

// deploy forms the mesh, starts the apps, and begins the history when they have run for a while.
func (w *world) deploy(healing bool, states map[string]hostState) {
	m := w.mesh
	m.Form()
	if !healing {
		m.must("turn cordons off", m.Set(m.t.Context(), api.MeshSettings{SelfCordon: "off"}))
	}
	m.Apply(healingApps(w.healingHistory)...)
	for range 20 * time.Second / worldTick {
		w.step(states)
		Sleep(worldTick)
	}
	for _, a := range healingApps(w.healingHistory) {
		m.AwaitReady(time.Second, a.Name, *a.Count)
	}

	first := slices.Index(m.Hosts, m.Host(hostsOf(m, "cache")[0]))
	w.mu.Lock()
	defer w.mu.Unlock()
	for i := range m.Hosts {
		w.hosts = append(w.hosts, m.Hosts[(first+i)%3].Name)
	}
	w.begun = time.Now()
}

// compareHealing runs a history with healing and without, and fails if healing has lost more.
//
// If the faults leave less capacity than load, healing sends the remaining copies more than they can do, because the mesh sheds
// no load. With mayOverload, that overload must only end with the faults. Clients that retry can keep it up by themselves.
// The bound of the ingress does not end it: the copies accept each connection, so the requests queue inside them.
func compareHealing(t *testing.T, h healingHistory, seed uint64, mayOverload bool) (with, without losses) {
	with, without = runHistory(t, h, seed, true, nil), runHistory(t, h, seed, false, nil)
	moreRequests := with.Requests > without.Requests+toleratedRequests+with.Sent*toleratedPercent/100
	if moreRequests && mayOverload && without.BeyondCapacity {
		t.Logf("beyond its capacity, api has lost %d requests with healing, and %d without; at the end, %d and %d",
			with.Requests, without.Requests, with.LastRequests, without.LastRequests)
		moreRequests = !h.clientsRepeat && with.LastRequests > without.LastRequests+toleratedRequests+without.LastRequests*toleratedPercent/100
	}
	if moreRequests || with.Sessions > without.Sessions || with.Keys > without.Keys || with.Writes > without.Writes+toleratedWrites {
		t.Errorf("healing has lost %+v, and doing nothing %+v\nin %+v", with, without, h)
	}
	return with, without
}

// Each history runs twice. make partial runs 1,000.
func TestSelfHealingLosesNoMoreThanDoingNothingUnderRandomFaults(t *testing.T) {
	tiertest.Heavy(t, "takes seconds of CPU time")
	var with, without int
	seeds(t, 10, func(t *testing.T, seed uint64) {
		a, b := compareHealing(t, drawHealingHistory(seed), seed, true)
		with, without = with+a.Requests, without+b.Requests
	})
	t.Logf("%d requests have failed with healing, and %d without", with, without)
}

// In each of these histories, some remedy could cost more than the fault.
func TestSelfHealingDoesNoMoreHarmThanTheFaultInKnownRiskyCases(t *testing.T) {
	tiertest.Heavy(t, "takes seconds of CPU time")
	one := func(kind faultKind, length time.Duration) []fault {
		return []fault{{kind: kind, from: 30 * time.Second, to: 30*time.Second + length}}
	}
	lateSpool := []fault{{kind: appSpools, from: 110 * time.Second, to: 170 * time.Second}} // its last measurement is old by then
	for name, h := range map[string]healingHistory{
		"a short cordon":                   {perSecond: 4, faults: one(diskIsFull, 8*time.Second)},
		"a short loss of inbound":          {perSecond: 4, faults: one(inboundClosed, 8*time.Second)},
		"an app that fills its disk":       {perSecond: 4, faults: lateSpool},
		"one user's failing form":          {perSecond: 4, faults: one(formFails, 5*time.Second)},
		"a peak":                           {perSecond: 12, hasCheck: true, faults: one(loadPeaks, 10*time.Second)},
		"a cordon near capacity":           {perSecond: 12, faults: one(diskIsFull, time.Minute)},
		"the same at a service address":    {perSecond: 12, hasCheck: true, byService: true, faults: one(diskIsFull, time.Minute)},
		"a copy that fails, near capacity": {perSecond: 12, faults: one(copiesFail, time.Minute)},
		"a cordon and a copy that fails":   drawHealingHistory(236),
		"a long cordon near capacity":      {perSecond: 12, faults: one(diskIsFull, 5*time.Minute)},
		"a cordon and a peak":              drawHealingHistory(3183),
		"a cordon and an uneven load":      drawHealingHistory(6068),
		"a cordon of most copies":          drawHealingHistory(155),
		"a cordon and clients that retry":  drawHealingHistory(51),
		"a cordon of a silent old leader":  drawHealingHistory(4282963911),
		"a cordon, peaks and retries":      drawHealingHistory(6252450),
		"the same, at a service address":   drawHealingHistory(6253174),
	} {
		t.Run(name, func(t *testing.T) {
			with, without := compareHealing(t, h, 1, false)
			t.Logf("with healing %+v, without %+v", with, without)
		})
	}
}

func TestWhyCommandListsPastTrafficDiversionsAndCordons(t *testing.T) {
	tiertest.Heavy(t, "takes seconds of CPU time")
	for _, c := range []struct {
		fault  faultKind
		length time.Duration
		app    string
		want   []string
	}{
		{copiesFail, 12 * time.Second, "api", []string{`app.diverted {"cause":"errors"`, "app.undiverted"}},
		{copiesFail, 10 * time.Second, "shop", []string{`app.diverted {"cause":"check"`, "app.undiverted"}},
		{diskIsFull, 20 * time.Second, "cache", []string{`host.cordoned {"cause":"disk-full"`, "host.uncordoned"}},
		{largeLost, time.Minute, "api", []string{`host.diverted {"cause":"mtu"`, "host.undiverted"}},
		{inboundClosed, time.Minute, "cache", []string{`host.cordoned {"cause":"unreachable"`, "app.moved"}},
	} {
		t.Run(string(c.fault)+"/"+c.app, func(t *testing.T) {
			h := healingHistory{perSecond: 8, faults: []fault{{kind: c.fault, from: 5 * time.Second, to: 5*time.Second + c.length}}}
			runHistory(t, h, 1, true, func(t *testing.T, w *world) {
				var why api.Why
				w.mesh.must("ask why", w.mesh.Leader().Get(t.Context(), "/v1/why/"+c.app, nil, &why))
				var shown string
				for _, e := range why.Events {
					shown += e.Kind() + " " + string(e.Data) + "\n"
				}
				for _, text := range c.want {
					if !strings.Contains(shown, text) {
						t.Errorf("why %s lacks %s:\n%s", c.app, text, shown)
					}
				}
			})
		})
	}
}
