package planner

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

func limitErrors(a *intent.App) {
	a.Ports = map[string]intent.Port{"http": {}}
	a.Routes = []intent.Route{{Name: "app.example.com", Port: "http", TLS: intent.TLSOff}}
	a.Update.MaxErrorRate = 0.05
}

// errorRig has the app web on the ingress hosts h1 and h2. Every copy is ready at once.
type errorRig struct {
	*World
	t        *testing.T
	obs      Observations
	change   func(*intent.App)
	readyFor time.Duration // of the copies that are not stable
}

// newErrorRig returns a rig whose second version has just been applied.
func newErrorRig(t *testing.T, change func(*intent.App)) *errorRig {
	r := &errorRig{World: NewWorld(t), t: t, change: change, readyFor: time.Hour, obs: Observations{Settled: true, Hosts: map[string]HostObs{}}}
	for _, h := range []string{"h1", "h2"} {
		r.Enrol(h)
		r.obs.Hosts[h] = HostObs{
			Alive: true, Reported: true, Ingress: true,
			HostFacts: HostFacts{SliceIndex: UpToDate, CPU: 4, Memory: 8 << 30, PortMin: 20000, PortMax: 20100},
		}
	}
	r.apply("1")
	r.counts(failing, failing)
	r.want("the first version", "done")
	r.apply("2")
	return r
}

var (
	failing = TrialObs{Requests: 100, Errors: 100, Counted: time.Minute}
	passing = TrialObs{Requests: 100, Counted: time.Minute}
)

func (r *errorRig) apply(version string) {
	r.Put(NewApp("web", 1, limitErrors, r.change, func(a *intent.App) { a.Run.Env = map[string]string{"V": version} }))
}

// counts sets the counts of h1 and h2 for the present attempt.
func (r *errorRig) counts(h1, h2 TrialObs) {
	for name, counts := range map[string]TrialObs{"h1": h1, "h2": h2} {
		counts.Started = r.App("web").Rollout.Started
		r.host(name, func(o *HostObs) { o.Trials = map[string]TrialObs{"web": counts} })
	}
}

func (r *errorRig) host(name string, change func(*HostObs)) {
	o := r.obs.Hosts[name]
	change(&o)
	r.obs.Hosts[name] = o
}

// want decides until nothing changes, and compares the outcome, or else the phase.
func (r *errorRig) want(when, end string) {
	r.t.Helper()
	for before := (*State)(nil); before != r.State; {
		before = r.State
		well(r.State, r.obs)
		for _, o := range r.obs.Hosts {
			for key, c := range o.Copies {
				if c.Version != r.App("web").Stable {
					c.ReadyFor = r.readyFor
					o.Copies[key] = c
				}
			}
		}
		for _, c := range Decide(r.State, r.obs).Commands {
			r.Must(c)
		}
	}
	if now := r.App("web").Rollout; string(now.Outcome) != end && (now.Outcome != "" || string(now.Phase) != end) {
		r.t.Fatalf("%s: want %s, got %+v", when, end, now)
	}
}

// serving returns the values of V of the copies that get requests.
func (r *errorRig) serving() (list string) {
	a := r.App("web")
	for _, p := range r.State.PlacementsOf("web") {
		if !a.IsIdleBlueGreenCopy(p) {
			list += a.Versions[p.Version].Run.Env["V"]
		}
	}
	return list
}

func TestErrorRateDecidesWhetherAnUpdateContinues(t *testing.T) {
	for name, c := range map[string]struct {
		requests, errors uint64 // on each of two hosts
		end              string // empty: the update waits
	}{
		"no traffic":       {0, 0, "done"},
		"too few requests": {4, 4, ""},
		"too few errors":   {10, 2, ""},
		"at the limit":     {100, 5, "done"},
		"above the limit":  {99, 5, "rolledback"},
		"few, but enough":  {5, 3, "rolledback"},
	} {
		for _, strategy := range []string{intent.StrategyRolling, intent.StrategyBlueGreen} {
			r := newErrorRig(t, func(a *intent.App) { a.Update.Strategy = strategy })
			counts := TrialObs{Requests: c.requests, Errors: c.errors, Counted: time.Minute}
			r.counts(counts, counts)
			r.want(name+", "+strategy, c.end)
		}
	}
}

func TestUpdateWaitsForRequestCounts(t *testing.T) {
	r := newErrorRig(t, func(*intent.App) {})
	waits := func(when string) {
		t.Helper()
		if r.want(when, "rolling"); r.serving() != "12" {
			t.Fatalf("%s: the copies have the versions %s", when, r.serving())
		}
	}
	waits("the counts are of an earlier attempt")
	if why := Status(r.State, r.obs)[0].Why; !strings.HasSuffix(why, "; waits for the request counts of the ingress on h2") {
		t.Errorf("status: %s", why)
	}
	if sim, err := simulate(r.State, r.obs, WhatIf{}, nil); err != nil || sim.state.NumPlacements() != 1 {
		t.Errorf("a preview waits for the counts: %v", err)
	}
	r.counts(passing, TrialObs{Counted: 4 * time.Second})
	waits("one host has counted for less than healthy_for")
	r.readyFor = 6 * time.Second
	r.counts(passing, TrialObs{Counted: time.Minute, Age: 2 * time.Second})
	waits("the counts of one host end before healthy_for does")
	r.counts(passing, TrialObs{Counted: time.Minute, Age: trafficCountsTimeout})
	r.want("the counts of one host have stopped", "done")

	r.apply("3")
	r.counts(passing, TrialObs{})
	r.host("h2", func(o *HostObs) { o.Ingress = false })
	r.want("the ingress of one host is down", "done")
}

func TestFailurePolicyAppliesToErrorRates(t *testing.T) {
	r := newErrorRig(t, func(a *intent.App) { a.Update.OnFailure = intent.OnFailureHold })
	r.counts(passing, TrialObs{Requests: 50, Errors: 50})
	r.want("hold", "held")
	want := "50 of 150 requests to version " + r.App("web").Version + " ended with status 5xx (33.3 %); update.max_error_rate is 5 %"
	if got := r.App("web").Rollout.Reason; got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
	r.apply("2")
	r.want("a second attempt, with the old counts and a copy that has long been ready", "rolling")
	r.counts(passing, passing)
	r.want("a second attempt", "done")
	r.Must(Command{Rollback: &Rollback{App: "web"}})
	r.counts(failing, failing)
	r.want("a rollback by a user", "done")

	r = newErrorRig(t, func(a *intent.App) { a.Update.OnFailure = intent.OnFailureForward })
	r.counts(passing, failing)
	if r.want("forward", "rolling"); r.serving() != "12" || Status(r.State, r.obs)[0].State != AppHeld {
		t.Errorf("forward: versions %s, %+v", r.serving(), Status(r.State, r.obs)[0])
	}
	r.counts(TrialObs{Requests: 10000, Counted: time.Hour}, failing)
	r.want("the share has fallen", "done")
}

func TestBlueGreenUpdateReturnsTrafficToOldCopiesIfTheNewOnesFail(t *testing.T) {
	r := newErrorRig(t, func(a *intent.App) {
		a.Update.Strategy, a.Update.OnFailure = intent.StrategyBlueGreen, intent.OnFailureHold
	})
	first := r.State.PlacementsOf("web")[0]
	serves := func(when, end, version string) {
		t.Helper()
		r.want(when, end)
		if now, _ := r.State.Placement(first.Key()); r.serving() != version || now.Generation != first.Generation {
			t.Fatalf("%s: version %s serves, and the first set is %+v", when, r.serving(), now)
		}
	}
	serves("the second set is healthy", "serving", "2")
	r.readyFor = 0
	serves("it has restarted", "beside", "1")
	r.readyFor = time.Hour
	serves("it is healthy again", "serving", "2")
	r.counts(failing, passing)
	serves("it fails", "held", "1")
}

// simIngress holds the counts of each host, and those that its last report had.
type simIngress struct{ counted, reported map[string]TrialObs }

// work sends ten requests through each host to each copy that serves.
func (in *simIngress) work(s *sim) {
	app := s.App("web")
	var requests, errors uint64
	for _, p := range s.State.PlacementsOf("web") {
		if x := s.hosts[p.Host].procs[p.Key()]; x != nil && x.ready(s.now) && x.p.Version == app.Version && !app.IsIdleBlueGreenCopy(p) {
			if requests += 10; x.spec.Run.Env["GOES"] == "errs" {
				errors += 3
			}
		}
	}
	for name, h := range s.hosts {
		o := in.counted[name]
		switch {
		case !app.RolloutWatchesErrorRate() || h.dead || h.mute:
			o = TrialObs{}
		case o.Started != app.Rollout.Started:
			o = TrialObs{Started: app.Rollout.Started}
		default:
			o.Requests, o.Errors, o.Counted = o.Requests+requests, o.Errors+errors, o.Counted+time.Second
		}
		if in.counted[name] = o; h.last == s.now {
			in.reported[name] = o
		}
	}
}

func (in *simIngress) observe(s *sim, h *simHost, o *HostObs) {
	if counts := in.reported[h.name]; o.Reported {
		counts.Age = seconds(s.now - h.last)
		o.Ingress, o.Trials = true, map[string]TrialObs{"web": counts}
	}
}

// TestRandomRolloutsWithFailingRequests is TestRolloutsKeepTheirInvariantsUnderRandomFaults with versions whose checks pass and whose requests fail.
func TestRandomRolloutsWithFailingRequests(t *testing.T) {
	ends := map[string]int{}
	for _, seed := range seeds(t, 40) {
		tr := newTrial(t, seed, ends)
		ports := tr.spec.Ports
		limitErrors(&tr.spec)
		tr.spec.Ports, tr.ingress = ports, &simIngress{map[string]TrialObs{}, map[string]TrialObs{}}
		for range rolloutsPerSeed {
			if tr.bringOut(); len(tr.mistakes) > 0 {
				t.Fatalf("seed %d:\n%s\n\n%s", seed, strings.Join(tr.log, "\n"), strings.Join(tr.mistakes, "\n"))
			}
		}
	}
	t.Log(ends)
	for _, must := range []string{"well done", "errs rolledback", "errs held", "errs waits"} {
		if ends[must] == 0 {
			tiertest.TooFew(t, "no rollout ended as %q, only as %v", must, slices.Sorted(maps.Keys(ends)))
		}
	}
}

func TestUpdateWithFewRequestsAllFailedWaitsAndThenRollsBack(t *testing.T) {
	r := newErrorRig(t, func(*intent.App) {})
	few := TrialObs{Requests: 3, Errors: 3, Counted: time.Minute}
	r.counts(few, few)
	r.want("few requests have failed", string(PhaseRolling))
	if got := r.serving(); got != "12" {
		t.Fatalf("the versions %s serve", got)
	}

	few.Counted = time.Hour
	r.counts(few, few)
	r.want("the deadline has passed", string(OutcomeRolledBack))
}
