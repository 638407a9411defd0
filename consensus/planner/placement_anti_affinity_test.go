package planner

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

func onHost(name string) func(*intent.App) { return func(a *intent.App) { a.Place.Host = name } }

func avoiding(apps ...string) func(*intent.App) { return func(a *intent.App) { a.Place.Avoid = apps } }

func asDeclared(*intent.App)    {}
func asSingleton(a *intent.App) { a.Count, a.Singleton = nil, true }
func asPerHost(a *intent.App)   { a.Count, a.PerHost = nil, true }

// hostsOf lists the hosts of an app's copies, sorted.
func (w *homeWorld) hostsOf(app string) string {
	var hosts []string
	for _, p := range w.State.PlacementsOf(app) {
		hosts = append(hosts, p.Host)
	}
	slices.Sort(hosts)
	return strings.Join(hosts, " ")
}

func (w *homeWorld) wantHosts(app, want string) {
	w.T.Helper()
	if got := w.hostsOf(app); got != want {
		w.T.Errorf("%s is on %q, want %q", app, got, want)
	}
}

func (w *homeWorld) wantWhy(app, want string) {
	w.T.Helper()
	if got, _ := w.why(app); !strings.Contains(got, want) {
		w.T.Errorf("the status of %s says %q, want %q", app, got, want)
	}
}

func TestPlacementRestrictsHostsByName(t *testing.T) {
	two := func(a *intent.App) { a.Place.Hosts = []string{"box1", "box3"} }
	w := newHomeWorld(t, NewApp("web", 5, onHost("box2")), NewApp("log", 1, asPerHost, two), NewApp("typo", 1, onHost("box9")))
	w.wantHosts("web", "box2 box2 box2 box2 box2")
	w.wantHosts("log", "box1 box3")
	w.wantWhy("typo", "3 refused by place.host = box9")

	w.Put(NewApp("web", 2, onHost("box3")), NewApp("log", 1, asPerHost, onHost("box3")))
	w.settle()
	w.wantHosts("web", "box3 box3")
	w.wantHosts("log", "box3")

	w.lose("box3")
	w.settle()
	w.wantHosts("web", "box3 box3")
}

func TestAntiAffinityIsSymmetric(t *testing.T) {
	w := newHomeWorld(t, NewApp("api", 6, avoiding("db")), NewApp("db", 1))
	w.wantHosts("db", "box1")
	w.wantHosts("api", "box2 box2 box2 box3 box3 box3")

	w.Put(NewApp("db", 3))
	w.settle()
	w.wantHosts("db", "box1 box1 box1")
	if why := WhyCopyCannotMoveTo(w.State, w.obs, CopyKey{App: "api"}, "box1"); !strings.HasPrefix(why, "with a copy of db, which api avoids; ") {
		t.Errorf("a move to the host of db: %q", why)
	}
	w.lose("box1")
	w.settle()
	w.wantHosts("db", "box1 box1 box1")
	w.wantWhy("db", "2 with a copy of api, which avoids db")
}

func TestNewAntiAffinityRuleMovesOneOfTwoCopies(t *testing.T) {
	data := withData(intent.OnLossWait)
	for name, tc := range map[string]struct {
		web, db          func(*intent.App) // web declares the rule
		webOn, dbOn, why string
	}{
		"the app with the rule":     {asDeclared, asDeclared, "box2", "box1", ""},
		"a singleton":               {asSingleton, asDeclared, "box2", "box1", ""},
		"both have the rule":        {asDeclared, avoiding("web"), "box1", "box2", ""},
		"not the one with data":     {data, asDeclared, "box1", "box2", ""},
		"not the one that is named": {onHost("box1"), asSingleton, "box1", "box2", ""},
		"per host":                  {asPerHost, asDeclared, "box2 box3", "box1", ""},
		"both have data":            {data, data, "box1", "box1", "stays on box1 although that has a copy of db, which web avoids; its data is there"},
		"no other host":             {onHost("box1"), data, "box1", "box1", "no other host will do: of 2, 2 refused by place.host = box1"},
	} {
		t.Run(name, func(t *testing.T) {
			noRule := func(a *intent.App) { a.Place = intent.Place{Host: "box1"} }
			w := newHomeWorld(t, NewApp("web", 1, tc.web, noRule), NewApp("db", 1, tc.db, noRule))
			w.Put(NewApp("web", 1, tc.web, avoiding("db")), NewApp("db", 1, tc.db))
			w.settle()
			w.wantHosts("web", tc.webOn)
			w.wantHosts("db", tc.dbOn)
			w.wantWhy("web", tc.why)
		})
	}
}

// A copy that yields is replaced before it stops.
func TestAntiAffinityMoveStartsTheReplacementFirst(t *testing.T) {
	w := newHomeWorld(t, NewApp("web", 1, onHost("box1")), NewApp("db", 1, onHost("box1")))
	w.Put(NewApp("web", 1, avoiding("db")))
	d := Decide(w.State, w.obs)
	for i := 0; i < 3 && d.Commands[0].Place == nil; i++ { // the rollout of the apply ends
		w.Must(d.Commands[0])
		d = Decide(w.State, w.obs)
	}
	if put := d.Commands[0].Place.Put; len(put) != 1 || put[0].Relief == nil || put[0].Relief.Why != "host box1 has a copy of db, which web avoids" {
		t.Errorf("the first step is %+v", put)
	}
}

// A singleton that cannot part from its rival gets its lease again after a reboot.
func TestAntiAffinityDoesNotStopASingleton(t *testing.T) {
	w := newHomeWorld(t, NewApp("web", 1, asSingleton, onHost("box1")), NewApp("db", 1, onHost("box1")))
	w.Put(NewApp("web", 1, asSingleton, onHost("box1"), avoiding("db")))
	w.settle()
	old, _ := w.State.Lease("web")
	w.obs.Leases = map[string]LeaseObs{"web": {Token: old.Token, Ended: true}}
	for _, c := range Decide(w.State, w.obs).Commands {
		w.Must(c)
	}
	if l, _ := w.State.Lease("web"); l.Token == old.Token || l.Host != "box1" {
		t.Errorf("the lease is %+v, after %+v", l, old)
	}
}

func TestAntiAffinityAvoidsTheHostWithTheDataOfAnAppScaledToZero(t *testing.T) {
	db := func(count int) intent.App { return NewApp("db", count, withData(intent.OnLossWait)) }
	w := newHomeWorld(t, db(1))
	w.Put(db(0), NewApp("web", 3, avoiding("db")))
	w.settle()
	if why := WhyCopyCannotMoveTo(w.State, w.obs, CopyKey{App: "web"}, "box1"); !strings.HasPrefix(why, "with the data of db, which web avoids; ") {
		t.Errorf("a move to the home of db: %q", why)
	}
	w.Put(db(1))
	w.settle()
	w.wantHosts("db", "box1")
	w.wantHosts("web", "box2 box2 box3")
}

func TestRebalancingRespectsPlacementRules(t *testing.T) {
	w := newHomeWorld(t, NewApp("web", 4, onHost("box2")), NewApp("db", 1, onHost("box1")), NewApp("tied", 2, onHost("box1")))
	for name, o := range w.obs.Hosts {
		o.WellFor = requiredHealthyTime
		w.obs.Hosts[name] = o
	}
	w.Must(Command{Rebalance: &SetRebalance{Rebalance: tenIn10m}})
	w.Put(NewApp("web", 4, avoiding("db")))
	w.settle()
	w.wantHosts("web", "box2 box2 box3 box3")
	w.wantHosts("tied", "box1 box1")
}

// Whatever rules come and go, the mesh comes to rest. Rivals then share a host only if they did
// before, and the status of each says why.
func TestRandomAntiAffinityRulesConverge(t *testing.T) {
	names, shared := []string{"a", "b", "c", "d"}, 0
	for _, seed := range tiertest.Seeds(t, 200) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			w, rnd := newHomeWorld(t), rand.New(rand.NewPCG(seed, 0))
			apps := map[string]intent.App{}
			for _, name := range names {
				apps[name] = NewApp(name, 1+rnd.IntN(3), []func(*intent.App){asDeclared, asDeclared, asSingleton, asPerHost, withData(intent.OnLossWait)}[rnd.IntN(5)])
			}
			together := func(x, y, host string) bool {
				return strings.Contains(w.hostsOf(x), host) && strings.Contains(w.hostsOf(y), host)
			}
			each := func(do func(x, y, host string)) {
				for _, x := range names {
					for _, y := range apps[x].Place.Avoid {
						for host := range w.obs.Hosts {
							do(x, y, host)
						}
					}
				}
			}
			for range 12 {
				a := apps[names[rnd.IntN(4)]]
				a.Place = intent.Place{Host: []string{"", "", "", "box1", "box2"}[rnd.IntN(5)]}
				if other := names[rnd.IntN(4)]; other != a.Name {
					a.Place.Avoid = []string{other}
				}
				apps[a.Name] = a
				before := map[string]bool{}
				each(func(x, y, host string) { before[x+y+host] = together(x, y, host) })
				w.Put(a)
				d := w.settle()
				each(func(x, y, host string) {
					if !together(x, y, host) {
						return
					}
					shared++
					told := slices.ContainsFunc(d.Unplaced, func(u Unplaced) bool {
						return u.Copy.App == x && strings.HasPrefix(u.Reason, "stays on "+host)
					})
					if !before[x+y+host] || !told {
						t.Fatalf("%s and %s share %s; before: %v; reasons: %v", x, y, host, before[x+y+host], d.Unplaced)
					}
				})
			}
		})
	}
	if shared < 50 {
		tiertest.TooFew(t, "rivals shared a host only %d times", shared)
	}
}
