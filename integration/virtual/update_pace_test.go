package virtual

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/ingress/proxy"
	"github.com/ganglion-mesh/ganglion/internal/lib/hidden"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// A copy without a check is ready after half a second.
const (
	fullStep  = 5500 * time.Millisecond
	shortStep = 1500 * time.Millisecond
)

// withFullProofs returns a twin of the app that waits for each copy, because its healthy_for is not the default.
func withFullProofs(a intent.App) intent.App {
	a.Name, a.Update.HealthyFor = a.Name+"-full", intent.DefaultHealthyFor+intent.Duration(time.Millisecond)
	return a
}

// applyNextVersion gives the apps a new version once they are steady, and returns the time of that.
func applyNextVersion(m *Mesh, apps ...intent.App) time.Duration {
	m.Apply(apps...)
	awaitOutcomes(m, func() {}, apps...)
	apps = slices.Clone(apps)
	for i := range apps {
		apps[i].Run.Env = map[string]string{"RELEASE": "2"}
	}
	begun := m.History().Now
	m.Apply(apps...)
	return begun
}

// awaitOutcomes waits until the rollouts of the apps have ended, and calls meanwhile at each poll.
func awaitOutcomes(m *Mesh, meanwhile func(), apps ...intent.App) map[string]topology.Outcome {
	outcomes := map[string]topology.Outcome{}
	for _, a := range apps {
		var read time.Time
		m.Await(3*time.Minute, "the end of the rollout of "+a.Name, func(ctx context.Context) error {
			if meanwhile(); len(apps) > 1 && time.Since(read) < time.Second {
				return errors.New("it is under way")
			}
			read = time.Now()
			st, err := m.Status(ctx, a.Name)
			if outcomes[a.Name] = st.Rollout.Outcome; err == nil && st.Rollout.Outcome == "" {
				err = fmt.Errorf("it is %s: %s", st.State, st.Why)
			}
			return err
		})
	}
	return outcomes
}

// startsSince returns the processes of an app that were started at or after a time, in that order.
func startsSince(m *Mesh, app string, since time.Duration) []Span {
	return slices.DeleteFunc(m.History().Spans, func(s Span) bool { return s.Copy.App != app || s.From < since })
}

// checkSteps requires that each start follows the one before by a full proof for the first full starts, and then by a short one.
func checkSteps(t *testing.T, starts []Span, full int) {
	t.Helper()
	for i := 1; i < len(starts); i++ {
		least := shortStep
		if i <= full {
			least = fullStep
		}
		if step := starts[i].From - starts[i-1].From; step < least {
			t.Errorf("%v started %s after %v, want at least %s", starts[i], step, starts[i-1], least)
		}
	}
}

func TestChangesGiveTwoFullProofsThenShortOnesAndWaitAtTheEnd(t *testing.T) {
	tiertest.Heavy(t, "takes seconds of CPU time")
	Run(t, Config{Hosts: 3, Surge: 1}, func(t *testing.T, m *Mesh) {
		m.Form()
		web := served("web", 12)
		check := func(change string, begun time.Duration, wantStarts int, within time.Duration) {
			outcome := awaitOutcomes(m, func() {}, web)["web"]
			starts, now := startsSince(m, "web", begun), m.History().Now
			t.Logf("%s: %s", change, now-begun)
			if outcome != topology.OutcomeDone || len(starts) != wantStarts || now-begun > within {
				t.Fatalf("%s is %s after %s, with the starts %v", change, outcome, now-begun, starts)
			}
			checkSteps(t, starts, 2)
			if last := starts[len(starts)-1]; now-last.From < fullStep {
				t.Errorf("%s ended %s after the start of %v", change, now-last.From, last)
			}
			for n, s := range starts[wantStarts-12:] {
				if s.Copy.N != n || s.Ended() {
					t.Errorf("%s: copy %d was replaced by %v", change, n, s)
				}
			}
			m.AwaitReady(time.Minute, "web", 12) // until the surge copy has stopped
		}

		check("update", applyNextVersion(m, web), 13, 35*time.Second)

		begun := m.History().Now
		m.Post("/v1/apps/web/rollback", api.RollbackRequest{}, nil)
		check("rollback", begun, 13, 35*time.Second)

		// A restart has no surge copy, so each step also takes stop.delay.
		begun = m.History().Now
		m.Post("/v1/apps/web/restart", nil, nil)
		check("restart", begun, 12, 45*time.Second)
	})
}

func TestPaceOfAnUpdateOutlastsAnElection(t *testing.T) {
	tiertest.Heavy(t, "takes seconds of CPU time")
	// The leader dies in the second full proof, or among the short ones.
	for _, startsBefore := range []int{2, 5} {
		Run(t, Config{Hosts: 3, Surge: 1}, func(t *testing.T, m *Mesh) {
			m.Form()
			web, leader := served("web", 12), m.Leader()
			begun := applyNextVersion(m, web)
			for len(startsSince(m, "web", begun)) < startsBefore && m.History().Now < begun+time.Minute {
				Sleep(updateSample)
			}
			leader.Kill()
			Sleep(3 * time.Second)
			leader.Start()

			outcome := awaitOutcomes(m, func() {}, web)["web"]
			if took := m.History().Now - begun; outcome != topology.OutcomeDone || took > 50*time.Second {
				t.Errorf("the update is %s after %s: %v", outcome, took, startsSince(m, "web", begun))
			}
			checkSteps(t, startsSince(m, "web", begun), 2)
		})
	}
}

func TestSomeAppsGiveAFullProofOfEachCopy(t *testing.T) {
	tiertest.Heavy(t, "takes seconds of CPU time")
	changes := map[string]func(*intent.App){
		"healthy-for": func(a *intent.App) { a.Update.HealthyFor = 6 * intent.Second },
		"min-ready":   func(a *intent.App) { a.Update.MinReady = 2 },
		"error-rate":  func(a *intent.App) { a.Update.MaxErrorRate, a.Routes = 0.05, routedApp(4, "").Routes },
		"data":        func(a *intent.App) { a.Volumes = map[string]intent.Volume{"data": {}} },
		"peers":       func(a *intent.App) { a.Ports["http"] = intent.Port{Peers: true, Service: 8080} },
		"roles": func(a *intent.App) {
			a.Checks = []intent.Check{{Type: intent.CheckExec, Command: []string{"exit", "0"}, Selects: "http"}}
		},
	}
	Run(t, Config{Hosts: 3, Surge: 1, Traffic: func(string, proxy.Table) []proxy.Traffic { return nil }}, func(t *testing.T, m *Mesh) {
		m.Form()
		var apps []intent.App
		for _, name := range slices.Sorted(maps.Keys(changes)) {
			a := served(name, 4)
			changes[name](&a)
			apps = append(apps, a)
		}
		begun := applyNextVersion(m, apps...)
		for app, outcome := range awaitOutcomes(m, func() {}, apps...) {
			starts := startsSince(m, app, begun)
			if outcome != topology.OutcomeDone || len(starts) < 4 {
				t.Errorf("%s is %s, with the starts %v", app, outcome, starts)
			}
			checkSteps(t, starts, len(starts))
		}
	})
}

// Each bad version is rolled out twice, and its twin waits for each copy.
func TestShortProofsLetABadVersionReachNoMoreCopies(t *testing.T) {
	tiertest.Heavy(t, "takes seconds of CPU time")
	type fault struct {
		diesAfter time.Duration
		hits      func(n, count int) bool
		more      int // copies that the version may reach beyond those of its twin
	}
	all := func(int, int) bool { return true }
	faults := map[string]fault{
		"after-3":  {3 * time.Second, all, 0},
		"after-7":  {7 * time.Second, all, 0},
		"after-12": {12 * time.Second, all, 0},
		"in-place": {3 * time.Second, func(n, count int) bool { return n < count }, 0},
		"one-copy": {3 * time.Second, func(n, _ int) bool { return n == 1 }, 2}, // the price of short proofs
	}
	for _, count := range []int{3, 12} {
		Run(t, Config{Hosts: 3, Surge: 1}, func(t *testing.T, m *Mesh) {
			m.Form()
			var apps []intent.App
			for _, name := range slices.Sorted(maps.Keys(faults)) {
				apps = append(apps, served(name, count), withFullProofs(served(name, count)))
			}
			bad := served("any", count)
			bad.Run.Env = map[string]string{"RELEASE": "2"}
			badVersion := bad.Version()

			begun := applyNextVersion(m, apps...)
			outcomes := awaitOutcomes(m, func() {
				h := m.History()
				for _, s := range h.Spans {
					f := faults[strings.TrimSuffix(s.Copy.App, "-full")]
					if s.Version == badVersion && !s.Ended() && h.Now-s.From >= f.diesAfter && f.hits(s.Copy.N, count) {
						m.Host(s.Host).Kernel().Exit(s.Copy, 1)
					}
				}
			}, apps...)

			reach := func(app string) int {
				reached := map[int]bool{}
				for _, s := range startsSince(m, app, begun) {
					if s.Version == badVersion && s.Copy.N < count {
						reached[s.Copy.N] = true
					}
				}
				return len(reached)
			}
			for name, f := range faults {
				t.Logf("%s reaches %d of %d copies, and %d with full proofs", name, reach(name), count, reach(name+"-full"))
				if outcomes[name] != topology.OutcomeRolledBack || reach(name) > reach(name+"-full")+f.more {
					t.Errorf("%s is %s, and has reached too many copies or was not noticed", name, outcomes[name])
				}
			}
		})
	}
}

// trickle sends requests through one host, to the copies of each app in turn. The first word of an app's name says whether
// its second version fails them, and each request has another client.
type trickle struct {
	mu       sync.Mutex
	every    map[string]time.Duration // by app
	broken   string
	next     map[string]time.Time
	sent     map[string]int
	versions map[[2]string]*proxy.Traffic // by app and version
}

func (r *trickle) count(host string, table proxy.Table) (list []proxy.Traffic) {
	if host != "h1" {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for app, every := range r.every {
		backends := table.Backends[app+":http"]
		if r.next[app].IsZero() || len(backends) == 0 {
			r.next[app] = time.Now()
		}
		for ; r.next[app].Before(time.Now()); r.next[app] = r.next[app].Add(every) {
			r.sent[app]++
			r.send(app, backends[r.sent[app]%len(backends)].Version)
		}
	}
	for _, t := range r.versions {
		list = append(list, proxy.Traffic{App: t.App, Version: t.Version, Codes: maps.Clone(t.Codes), FailedByClient: maps.Clone(t.FailedByClient)})
	}
	return list
}

func (r *trickle) send(app, version string) {
	key := [2]string{app, version}
	if r.versions[key] == nil {
		r.versions[key] = &proxy.Traffic{App: app, Version: version, Codes: map[int]uint64{}, FailedByClient: map[uint8]uint64{}}
	}
	if t := r.versions[key]; version == r.broken && strings.HasPrefix(app, "bad") {
		t.Codes[500]++
		t.FailedByClient[uint8(r.sent[app]%64)]++
	} else {
		t.Codes[200]++
	}
}

// With little traffic, short proofs would end the update before the new version has failed 20 requests.
func TestShortProofsDoNotEscapeTheComparisonOfRequests(t *testing.T) {
	tiertest.Heavy(t, "takes seconds of CPU time")
	r := &trickle{
		every:  map[string]time.Duration{"bad-quiet": 600 * time.Millisecond, "bad-busy": 20 * time.Millisecond, "good-busy": 20 * time.Millisecond},
		broken: routedApp(12, "2").Version(),
		next:   map[string]time.Time{}, sent: map[string]int{}, versions: map[[2]string]*proxy.Traffic{},
	}
	Run(t, Config{Hosts: 3, Surge: 1, Traffic: r.count}, func(t *testing.T, m *Mesh) {
		m.Form()
		var apps []intent.App
		for _, name := range []string{"bad-quiet", "bad-busy", "good-busy", "idle"} {
			a := routedApp(12, "1")
			a.Name, a.Routes[0].Name = name, name+".test"
			apps = append(apps, a)
		}
		begun := applyNextVersion(m, apps...)
		for app, outcome := range awaitOutcomes(m, func() {}, apps...) {
			starts := startsSince(m, app, begun)
			switch last := starts[len(starts)-1].From - begun; {
			case strings.HasPrefix(app, "bad"):
				if outcome != topology.OutcomeRolledBack {
					t.Errorf("%s is %s", app, outcome)
				}
				checkSteps(t, slices.DeleteFunc(starts, func(s Span) bool { return s.Version != r.broken }), 13)
			case outcome != topology.OutcomeDone || last > 30*time.Second:
				t.Errorf("%s is %s, and its last copy started after %s", app, outcome, last)
			}
		}
	})
}

// A drain leaves the number 0 free, so the copy that a higher count adds comes first in the order of the update.
func TestAddedCopyIsNoProofOfAChangeInPlace(t *testing.T) {
	Run(t, Config{Hosts: 6, Surge: 1}, func(t *testing.T, m *Mesh) {
		m.Form()
		good, bad := served("web", 6), served("web", 7)
		m.Apply(good)
		awaitOutcomes(m, func() {}, good)
		spans := m.History().Spans
		m.Post("/v1/hosts/"+spans[slices.IndexFunc(spans, func(s Span) bool { return s.Copy.N == 0 })].Host+"/drain", api.DrainRequest{}, nil)
		Sleep(time.Minute)
		old := map[int]bool{}
		for _, s := range m.History().Spans {
			old[s.Copy.N] = !s.Ended()
		}

		bad.Run.Env = map[string]string{"RELEASE": "2"}
		version, reached := bad.Version(), map[int]bool{}
		m.Apply(bad)
		awaitOutcomes(m, func() {
			h := m.History()
			for _, s := range h.Spans {
				if s.Version != version || !old[s.Copy.N] {
					continue
				}
				if reached[s.Copy.N] = true; !s.Ended() && h.Now-s.From >= 3*time.Second {
					m.Host(s.Host).Kernel().Exit(s.Copy, 1)
				}
			}
		}, bad)
		if old[0] || len(reached) != 1 {
			t.Errorf("of the copies %v, the bad version has reached %v", old, reached)
		}
	})
}

// The end of healthy_for changes nothing in the state, so it wakes no blocking read.
func TestStartReturnsSoonAfterHealthyFor(t *testing.T) {
	Run(t, Config{Hosts: 1}, func(t *testing.T, m *Mesh) {
		m.Form()
		web := served("web", 1)
		web.Update.HealthyFor = intent.Second
		m.Apply(web)
		awaitOutcomes(m, func() {}, web)
		mesh := client.New(hidden.With(client.Config{}, m.Hosts[0].Client))

		var begun time.Time
		for _, verb := range []client.Verb{client.Stop, client.Start} {
			begun = time.Now()
			change, err := mesh.Control(t.Context(), verb, "web")
			if err == nil {
				_, err = change.Wait(t.Context(), 0)
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		if took := time.Since(begun); took < 1500*time.Millisecond || took > 2500*time.Millisecond {
			t.Errorf("the start took %s", took)
		}
	})
}
