package errorrate

import (
	"math/rand/v2"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// visit is one request during a simulated rollout.
type visit struct {
	at     float64 // seconds since the rollout began
	client uint8
	toNew  bool
}

// scene is the traffic of a simulated rollout, and what becomes of it.
type scene struct {
	rate    float64               // requests a second, of 50 clients
	flood   float64               // requests a second, of client 0
	pinned  bool                  // the flood goes to the new version alone
	divert  func(at float64) bool // if set, reports when the old copies get no requests
	fails   func(visit) bool
	earlier bool // the ingress is that of 0.6, which does not tell clients apart
}

// failsVersion runs a rollout of 2 to 8 copies behind 1 to 3 ingress hosts, and reports whether any verdict fails the version.
// The first new copy serves from a moment within the first second.
func (s scene) failsVersion(random *rand.Rand) bool {
	hosts, copies, begins := make([]versionComparer, 1+random.IntN(3)), 2+random.IntN(7), random.Float64()
	perStep := 1 + random.IntN(copies)
	newShare := func(at float64) float64 {
		if at < begins {
			return 0
		}
		return float64(1+perStep*int((at-begins)/5)) / float64(copies+1)
	}

	next := 0.0
	for second := 1.0; newShare(second-1) < 1; second++ {
		readings := make([][]api.Traffic, len(hosts))
		for i := range readings {
			for _, version := range []string{"old", "new"} {
				readings[i] = append(readings[i], api.Traffic{App: "web", Version: version, Codes: map[int]uint64{}, FailedByClient: map[uint8]uint64{}})
			}
		}
		for ; next < second; next += random.ExpFloat64() / (s.rate + s.flood) {
			share := newShare(next)
			v := visit{at: next, client: uint8(1 + random.IntN(50)), toNew: random.Float64() < share || share > 0 && s.divert != nil && s.divert(next)}
			if random.Float64()*(s.rate+s.flood) < s.flood {
				v.client, v.toNew = 0, v.toNew || s.pinned && share > 0
			}
			s.count(v, readings[random.IntN(len(hosts))])
		}

		var sum state.TrafficComparison
		for i := range hosts {
			hosts[i].add(readings[i], "web", "new")
			sum = sum.Plus(hosts[i].ended)
		}
		if sum.FailsVersion() {
			return true
		}
	}
	return false
}

func (s scene) count(v visit, oldAndNew []api.Traffic) {
	t := oldAndNew[0]
	if v.toNew {
		t = oldAndNew[1]
	}
	if !s.fails(v) {
		t.Codes[200]++
		return
	}
	if t.Codes[500]++; !s.earlier {
		t.FailedByClient[v.client]++
	}
}

func failsAtNewVersion(v visit) bool { return v.toNew }

func anyRate(random *rand.Rand) float64 { return []float64{0.3, 2, 10, 50, 300}[random.IntN(5)] }

// outage returns whether a time lies in a random span of 0.1 to 10 s.
func outage(random *rand.Rand) func(at float64) bool {
	from := 8*random.Float64() - 2
	until := from + 0.1 + 10*random.Float64()*random.Float64()
	return func(at float64) bool { return from <= at && at < until }
}

func TestComparisonNeverFailsAVersionForOtherCauses(t *testing.T) {
	for name, draw := range map[string]func(*rand.Rand) scene{
		"a shared dependency is down": func(r *rand.Rand) scene {
			down := outage(r)
			return scene{rate: anyRate(r), fails: func(v visit) bool { return down(v.at) }}
		},
		"its outage diverts the old copies": func(r *rand.Rand) scene {
			down := outage(r)
			return scene{rate: anyRate(r), divert: down, fails: func(v visit) bool { return down(v.at) }}
		},
		"it fails a share of all requests": func(r *rand.Rand) scene {
			share := r.Float64()
			return scene{rate: anyRate(r), fails: func(visit) bool { return r.Float64() < share }}
		},
		"a scanner gets errors only from the new version": func(r *rand.Rand) scene {
			return scene{rate: anyRate(r), flood: 200, fails: func(v visit) bool { return v.client == 0 && v.toNew || r.Float64() < 0.05 }}
		},
		"one client sticks to a new copy": func(r *rand.Rand) scene {
			return scene{rate: anyRate(r), flood: 200, pinned: true, fails: func(v visit) bool { return v.client == 0 || r.Float64() < 0.05 }}
		},
		"there is only one client":    func(*rand.Rand) scene { return scene{flood: 200, fails: failsAtNewVersion} },
		"there are few requests":      func(*rand.Rand) scene { return scene{rate: 0.3, fails: failsAtNewVersion} },
		"the clients are not counted": func(*rand.Rand) scene { return scene{rate: 50, earlier: true, fails: failsAtNewVersion} },
		"a new copy fails its first second": func(r *rand.Rand) scene {
			return scene{rate: anyRate(r), fails: func(v visit) bool { return v.toNew && v.at < 2 }}
		},
	} {
		for _, seed := range tiertest.Seeds(t, 300) {
			if random := rand.New(rand.NewPCG(seed, 1)); draw(random).failsVersion(random) {
				t.Errorf("%s, seed %d: the version has failed", name, seed)
			}
		}
	}
}

func TestComparisonFailsAVersionThatFailsMostRequests(t *testing.T) {
	for _, seed := range tiertest.Seeds(t, 300) {
		random := rand.New(rand.NewPCG(seed, 2))
		share := 0.85 + 0.3*random.Float64()
		s := scene{rate: 100, fails: func(v visit) bool { return v.toNew && random.Float64() < share || random.Float64() < 0.01 }}
		if !s.failsVersion(random) {
			t.Errorf("seed %d: a version that fails %.0f %% has passed", seed, 100*min(share, 1))
		}
	}
}
