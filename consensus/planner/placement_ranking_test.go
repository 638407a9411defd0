package planner

import (
	"fmt"
	"math/rand/v2"
	"testing"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// randomMesh has hosts that differ in size, labels and health. Some report copies of the app "web",
// which are not placed there.
func randomMesh(w *World, rnd *rand.Rand) Observations {
	obs := Observations{Settled: true, Hosts: map[string]HostObs{}}
	for i := range 1 + rnd.IntN(30) {
		name := fmt.Sprintf("h%d", i)
		w.Enrol(name)
		o := HostObs{
			Alive: rnd.IntN(10) > 0, Reported: true,
			HostFacts: HostFacts{SliceIndex: UpToDate, CPU: float64(1 + rnd.IntN(8)), Memory: 8 << 30, PortMin: 20000, PortMax: 20000 + rnd.IntN(9), Labels: map[string]string{"zone": string(rune('a' + rnd.IntN(3))), "rack": fmt.Sprint(rnd.IntN(8))}},
			Copies:    map[CopyKey]CopyObs{},
		}
		if rnd.IntN(3) == 0 {
			o.Copies[CopyKey{App: "web", N: rnd.IntN(40)}] = CopyObs{CopyFacts: CopyFacts{State: []CopyState{CopyStopped, CopyRunning}[rnd.IntN(2)]}}
		}
		obs.Hosts[name] = o
	}
	return obs
}

func TestCachedHostRankingPicksTheSameHostsAsTheScheduler(t *testing.T) {
	compared := 0
	for _, seed := range tiertest.Seeds(t, 300) {
		w, rnd := NewWorld(t), rand.New(rand.NewPCG(seed, 0))
		obs := randomMesh(w, rnd)
		for _, name := range []string{"db", "web"} {
			w.Put(NewApp(name, 1+rnd.IntN(80), func(a *intent.App) {
				a.Resources.CPU = 0.25 * float64(rnd.IntN(4))
				a.Place.Spread = []string{"", "zone", "rack", "none"}[rnd.IntN(4)]
				a.Place.Require = [][]string{nil, {"zone != 'c'"}}[rnd.IntN(2)]
				a.Place.Prefer = [][]string{nil, {"rack == '1'"}}[rnd.IntN(2)]
				a.Place.Hosts = [][]string{nil, nil, nil, {"h0", "h2", "h3", "h7"}}[rnd.IntN(4)]
				if name == "web" && rnd.IntN(3) == 0 {
					a.Place.Avoid = []string{"db"}
				}
				a.Ports = []map[string]intent.Port{nil, {"http": {}}, {"http": {Static: 80}}}[rnd.IntN(3)]
			}))
		}
		p := newPlanner(w.State, obs)
		for _, a := range p.view.apps {
			var ranks *hostRanking
			for n, first := 0, rnd.IntN(10); n < a.want; n++ {
				if n == first {
					ranks = newRanking(p.view, a, a.Version)
				}
				need := a.placementRequestFor(CopyKey{App: a.Spec.Name, N: n}, a.Version, nil)
				want := p.scheduler.choose(need)
				if ranks.isValidFor(p.view, need) {
					if compared++; p.view.byName[ranks.best()] != want {
						t.Fatalf("seed %d: the ranking puts %s on %q, the scheduler on %+v", seed, need.key, ranks.best(), want)
					}
				}
				if want == nil {
					break
				}
				if p.draft.addPlacement(a, need.buildPlacement(want, a.Version)); ranks != nil {
					ranks.recordPlacement(want)
				}
			}
		}
	}
	if compared < 5000 {
		tiertest.TooFew(t, "only %d choices were compared", compared)
	}
}
