package planner

import (
	"math/rand/v2"
	"strings"
	"testing"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

// hostWithoutNetwork is the host of a history with networks that cannot give a copy one.
const hostWithoutNetwork = "h1"

// simPublished lies in the range of the simulated hosts' free ports. The app edge publishes it.
const simPublished = 20007

// shapeNetwork gives most versions their own network, so that apps change between the two kinds.
func (s *sim) shapeNetwork(a *intent.App) {
	if s.rnd.IntN(3) > 0 {
		OwnNetwork(a)
	}
}

// checkNetworks: a copy with its own network has all its ports and a host that can run it. No two
// processes listen on one port of a host, and none on a published port.
func (s *sim) checkNetworks() {
	for _, name := range s.names {
		listens := map[int]CopyKey{simPublished: {App: "edge"}}
		for p := range s.State.EachPlacementOn(name) {
			spec := s.App(p.App).Versions[p.Version]
			for port, declared := range spec.Ports {
				number := p.Ports[port]
				if number == 0 || declared.Static != 0 && number != declared.Static {
					s.mistake("%s has port %s at %d", p.Key(), port, number)
				}
				if spec.Run.OwnNetwork() {
					continue
				}
				if other, taken := listens[number]; taken {
					s.mistake("%s and %s have port %d of %s", p.Key(), other, number, name)
				}
				listens[number] = p.Key()
			}
			if spec.Run.OwnNetwork() && name == hostWithoutNetwork {
				s.mistake("%s is on %s", p.Key(), name)
			}
		}
	}
}

// TestRandomChangesOfNetworkMode runs random histories in which versions differ in their network.
func TestRandomChangesOfNetworkMode(t *testing.T) {
	for _, seed := range seeds(t, histories/4) {
		s := &sim{networks: true, World: NewWorld(t), rnd: rand.New(rand.NewPCG(uint64(seed), 2)), hosts: map[string]*simHost{}, excused: map[string]bool{}}
		s.Must(Command{SetLevel: &RaiseFeatureLevel{Level: Level}})
		s.Put(NewApp("edge", 0, OwnNetwork, Declaring(map[string]intent.Port{"http": {Publish: "20007"}})))
		s.history(seed)
	}
}

// On a single host, several copies have one fixed port, and an update runs new copies beside them.
func TestCopiesWithOwnNetworksShareAFixedPort(t *testing.T) {
	for strategy, most := range map[string]int{intent.StrategyRolling: 3, intent.StrategyBlueGreen: 4} {
		s := &sim{World: NewWorld(t), hosts: map[string]*simHost{}, excused: map[string]bool{}}
		s.addHost("h1", "a")
		s.hosts["h1"].taken = []int{80} // by a program of the host
		seen := 0
		for _, version := range []string{"1", "2"} {
			s.Put(NewApp("web", 2, OwnNetwork, Declaring(map[string]intent.Port{"http": {Static: 80}, "free": {}}), func(a *intent.App) {
				a.Run.Env, a.Update.Strategy = map[string]string{"V": version}, strategy
			}))
			for range 60 {
				s.tick()
				seen = max(seen, len(s.State.PlacementsOf("web")))
			}
			st := Status(s.State, s.observe())[0]
			if st.State != AppSteady || st.Ready != 2 || st.Rollout.InPlace || st.Copies[1].Ports["http"] != 80 || st.Copies[1].Ports["free"] == 0 {
				t.Errorf("%s, version %s: %+v", strategy, version, st)
			}
		}
		if seen != most || len(s.mistakes) > 0 {
			t.Errorf("%s: at most %d copies, want %d; %q", strategy, seen, most, s.mistakes)
		}
	}
}

func TestStatusExplainsThatNoHostCanGiveACopyItsOwnNetwork(t *testing.T) {
	w := newJobWorld(t, "h1")
	o := w.obs["h1"]
	o.NoNetwork = NoNetworkIPv6
	w.obs["h1"] = o
	w.Put(NewApp("web", 1, OwnNetwork), NewApp("alone", 1, OwnNetwork, func(a *intent.App) { a.Run.Network = intent.NetworkNone }))
	w.settle()
	const want = "no host will do: the only host is unable to give a copy its own network (it advertises an IPv6 address)"
	if web, alone := w.status("web").Copies[0], w.status("alone").Copies[0]; !strings.Contains(web.Why, want) || alone.Host != "h1" {
		t.Errorf("%+v\n%+v", web, alone)
	}
}

func TestHostWithoutASubnetGetsNoNetworkedCopies(t *testing.T) {
	w := newJobWorld(t, "h1", "h2")
	w.Must(Command{SetNetwork: &SetNetwork{Settings: NetworkSettings{Range: "10.198.0.0/24"}}})
	w.Put(NewApp("web", 2, OwnNetwork))
	w.settle()
	if placed := w.State.PlacementsOf("web"); len(placed) != 2 || placed[0].Host != "h1" || placed[1].Host != "h1" {
		t.Errorf("%+v", placed)
	}
}
