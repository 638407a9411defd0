package planner

import (
	"slices"
	"strings"
	"testing"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

// releaseSim is a mesh whose copies are healthy at once, and whose jobs run until a test ends them.
type releaseSim struct {
	*simulation
	t *testing.T
}

func newReleaseSim(t *testing.T) releaseSim {
	w, obs := NewWorld(t), Observations{Hosts: map[string]HostObs{}}
	for _, name := range []string{"h1", "h2", "h3", "h4", "h5"} {
		w.Enrol(name)
		obs.Hosts[name] = HostObs{Alive: true, Reported: true, HostFacts: HostFacts{Kernel: "b", PortMin: 20000, PortMax: 20100}}
	}
	r := releaseSim{newSimulation(w.State, obs), t}
	r.decide = Decide
	return r
}

// settle takes the result of a change, and lets the mesh come to rest.
func (r releaseSim) settle(rejected *Rejected) {
	r.t.Helper()
	r.steps, r.converged = 0, false
	if r.run(); rejected != nil || !r.converged {
		r.t.Fatalf("rejected: %v; at rest: %t", rejected, r.converged)
	}
}

// release declares job mig, web after it, and proxy after web, each with name as its argument.
func release(name string, kind func(*intent.App)) WhatIf {
	app := func(app string, after ...string) intent.App {
		return intent.App{Name: app, After: after, Run: intent.Run{Command: []string{"/bin/" + app, name}}}
	}
	mig, web := app("mig"), app("web", "mig")
	mig.Once = true
	kind(&web)
	return WhatIf{Put: &PutIntents{Intents: intent.Intents{Apps: []intent.App{mig, web, app("proxy", "web")}}.Normalize()}}
}

func (r releaseSim) end(job string, outcome RunOutcome) {
	r.t.Helper()
	a, _ := r.state.App(job)
	r.settle(r.apply(Command{RecordRuns: &RecordRuns{Runs: []RunRecord{{App: job, Of: a.Job.Run.Index, Outcome: outcome}}}}))
}

// expect checks the state of apps, and the release of all their copies; "" means no copy.
func (r releaseSim) expect(state AppState, name string, apps ...string) {
	r.t.Helper()
	for _, st := range Status(r.state, r.obs) {
		if !slices.Contains(apps, st.App) {
			continue
		}
		a, _ := r.state.App(st.App)
		var placed []string
		for _, p := range r.state.PlacementsOf(st.App) {
			placed = append(placed, a.Versions[p.Version].Run.Command[1])
		}
		if got := strings.Join(slices.Compact(placed), " "); got != name || st.State != state {
			r.t.Fatalf("%s is %s with %q, want %s with %q: %s", st.App, st.State, got, state, name, st.Why)
		}
		if waits := state != AppSteady; (st.AwaitedJob == "mig") != waits || strings.Contains(st.Why, "job mig") != waits {
			r.t.Fatalf("%s awaits %q: %s", st.App, st.AwaitedJob, st.Why)
		}
	}
}

func twoCopies(a *intent.App) { a.Count = new(2) }

func TestRolloutWaitsForItsJob(t *testing.T) {
	for name, kind := range map[string]func(*intent.App){
		"surge":      twoCopies,
		"in place":   func(a *intent.App) { a.Count, a.Ports = new(5), map[string]intent.Port{"http": {Static: 80}} },
		"canary":     func(a *intent.App) { a.Count, a.Update.Canary = new(2), 1 },
		"blue-green": func(a *intent.App) { a.Update.Strategy = intent.StrategyBlueGreen },
		"per host":   func(a *intent.App) { a.PerHost = true },
		"singleton":  func(a *intent.App) { a.Singleton = true },
	} {
		t.Run(name, func(t *testing.T) {
			r := newReleaseSim(t)
			r.settle(r.applyWhatIf(release("v1", kind)))
			r.expect(AppPending, "", "web", "proxy")
			r.end("mig", RunDone)
			r.expect(AppSteady, "v1", "web", "proxy")

			r.settle(r.applyWhatIf(release("v2", kind)))
			r.expect(AppRolling, "v1", "web", "proxy")
			r.end("mig", RunFailed)
			r.expect(AppHeld, "v1", "web", "proxy")
			r.settle(r.applyWhatIf(release("v2", kind))) // tries the job again
			r.expect(AppRolling, "v1", "web", "proxy")
			r.end("mig", RunDone)
			r.expect(AppSteady, "v2", "web", "proxy")

			r.settle(r.applyWhatIf(release("v3", kind)))
			r.end("mig", RunFailed)
			for _, earlier := range []string{"v2", "v1"} {
				r.settle(r.apply(Command{Rollback: &Rollback{App: "web"}}))
				r.expect(AppSteady, earlier, "web")
			}
		})
	}
}

func TestOldVersionStillMovesAndScalesWhileAFailedJobBlocksTheUpdate(t *testing.T) {
	r := newReleaseSim(t)
	r.settle(r.applyWhatIf(release("v1", twoCopies)))
	r.end("mig", RunDone)
	r.settle(r.applyWhatIf(release("v2", func(a *intent.App) { a.Count = new(3) })))
	r.end("mig", RunFailed)
	before := r.state.PlacementsOf("web")
	lost, drained := before[0].Host, before[1].Host
	r.settle(r.applyWhatIf(WhatIf{Lose: []string{lost}, Drain: []string{drained}}))
	r.expect(AppHeld, "v1", "web")
	after := r.state.PlacementsOf("web")
	if len(after) != 3 || slices.ContainsFunc(after, func(p Placement) bool { return p.Host == lost || p.Host == drained }) {
		t.Errorf("without %s and %s: %+v", lost, drained, after)
	}
}

func TestJobWaitsForAJob(t *testing.T) {
	r := newReleaseSim(t)
	r.settle(r.applyWhatIf(release("v1", func(a *intent.App) { a.Once = true })))
	r.expect(AppPending, "", "web", "proxy")
	r.end("mig", RunDone)
	if len(r.state.PlacementsOf("web")) != 1 || len(r.state.PlacementsOf("proxy")) != 0 {
		t.Fatalf("after the first job: %+v", r.state.Placements())
	}
	r.end("web", RunDone)
	r.expect(AppSteady, "v1", "web", "proxy")
}

func TestPlanAssumesThatJobsSucceed(t *testing.T) {
	r := newReleaseSim(t)
	if p := Plan(r.state, r.obs, release("v1", twoCopies)); len(p.Placed) != 4 || len(p.Unplaced) > 0 {
		t.Errorf("%+v", p)
	}
}

func TestRolloutWaitsForTheTLSCertificateOfTheNewVersion(t *testing.T) {
	const name = "web.example.com"
	r := newReleaseSim(t)
	r.settle(r.apply(Command{SetLevel: &RaiseFeatureLevel{Level: Level}}))
	r.settle(r.applyWhatIf(release("v1", func(a *intent.App) { a.Singleton = true })))
	r.end("mig", RunDone)
	before := r.state.PlacementsOf("web")[0]
	r.settle(r.applyWhatIf(release("v2", func(a *intent.App) {
		a.Singleton, a.Ports, a.Routes = true, map[string]intent.Port{"http": {}}, []intent.Route{{Name: name}}
		a.Secrets = map[string]intent.Secret{"tls": {Certificate: name, Version: 1}}
	})))
	r.end("mig", RunDone)
	if now := r.state.PlacementsOf("web")[0]; now.Generation != before.Generation || now.Leaving != "" {
		t.Fatalf("the earlier copy is %+v", now)
	}
	for _, st := range Status(r.state, r.obs)[1:] {
		if st.State != AppRolling || !strings.Contains(st.Why, "waits for the certificate of "+name) {
			t.Errorf("%s is %s: %s", st.App, st.State, st.Why)
		}
	}
	pair := PutCertificate{Record: Certificate{Name: name}, Value: &SecretValue{Version: 1, ID: "first"}}
	r.settle(r.apply(Command{PutCertificates: &PutCertificates{List: []PutCertificate{pair}}}))
	r.expect(AppSteady, "v2", "web", "proxy")
}
