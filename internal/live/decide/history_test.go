package decide

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// counts holds the count of each app of a set or of an output.
type counts map[string]int

func countsOf(in intent.Intents) counts {
	out := counts{}
	for _, a := range in.Apps {
		out[a.Name] = a.Copies()
	}
	return out
}

func (c counts) of(app string) int {
	if n, ok := c[app]; ok {
		return n
	}
	return removedCount
}

func randomOutput(rng *rand.Rand) (in intent.Intents) {
	for _, name := range []string{"a", "b", "db"} {
		a := app(name, []int{0, 1, 2, 5, 20}[rng.IntN(5)])
		if name == "db" {
			a = app(name, 1+rng.IntN(2), withVolume)
		}
		if rng.IntN(6) > 0 {
			in.Apps = append(in.Apps, a)
		}
	}
	return in
}

// TestAutoscalingKeepsToItsRateAndScaleDownLimitsUnderRandomInputs changes the output, the leader, the freeze and the missing values
// at random. It judges only by the outputs and the states, second by second.
func TestAutoscalingKeepsToItsRateAndScaleDownLimitsUnderRandomInputs(t *testing.T) {
	var lowerings, limited int
	for _, seed := range tiertest.Seeds(t, 10) {
		rng := rand.New(rand.NewPCG(seed, 0))
		d := newDesk(t, intent.LiveLimits{Changes: 3 + rng.IntN(8)})
		var wanted []counts // for each second; nil: the program gave no reason
		var changes []time.Time
		for range 12 {
			calm := []int{5, 60, 900}[rng.IntN(3)]
			for range 600 {
				d.disturb(rng, calm)
				if wanted = append(wanted, countsOf(d.output)); d.obs.Freeze.All {
					wanted[len(wanted)-1] = nil
				}
				before := countsOf(d.State.DeclarationsInSet("infra"))
				changed := d.step()
				if slices.ContainsFunc(d.last.Holds, func(h topology.Hold) bool { return h.Kind == topology.HoldLimit }) {
					limited++
				}
				if !changed {
					continue
				}
				changes = append(slices.DeleteFunc(changes, func(at time.Time) bool { return d.now.Sub(at) >= Window }), d.now)
				lowered, why := broken(before, countsOf(d.State.DeclarationsInSet("infra")), wanted)
				if lowerings += lowered; why != "" || len(changes) > d.program().Limits.Changes || d.obs.Freeze.All {
					t.Fatalf("seed %d, second %d: %s; %d changes in the window; frozen: %v", seed, len(wanted), why, len(changes), d.obs.Freeze.All)
				}
			}
		}
		data := statetest.SnapshotOf(t, d.State)
		if back, err := state.Read(bytes.NewReader(data)); err != nil || !bytes.Equal(data, statetest.SnapshotOf(t, back)) {
			t.Fatalf("seed %d: the snapshot differs when read and written again: %v", seed, err)
		}
	}
	if lowerings < 20 || limited < 50 {
		tiertest.TooFew(t, "%d lowerings, %d seconds at the limit", lowerings, limited)
	}
}

// disturb changes the output once in calm seconds, and anything else rarely.
func (d *desk) disturb(rng *rand.Rand, calm int) {
	if rng.IntN(calm) == 0 {
		d.output = randomOutput(rng)
	}
	if rng.IntN(900) == 0 {
		d.governor = new(ChangeLimiter)
		if rng.IntN(2) == 0 { // the new leader has just started
			clear(d.seen)
		}
	}
	if rng.IntN(1500) == 0 || d.obs.Freeze.All && rng.IntN(60) == 0 {
		d.obs.Freeze.All = !d.obs.Freeze.All
	}
}

// broken returns how many counts a change has lowered, and the limit that it has broken, if any.
func broken(before, after counts, wanted []counts) (lowered int, why string) {
	var all, removed int
	for name, had := range before {
		has := after.of(name)
		if all += had; has >= had {
			continue
		}
		lowered, removed = lowered+1, removed+had-max(has, 0)
		recent := wanted[max(0, len(wanted)-300):]
		if name == "db" || len(recent) < 300 || slices.ContainsFunc(recent, func(c counts) bool { return c == nil || c.of(name) > has }) {
			return lowered, fmt.Sprintf("%s went from %d to %d", name, had, has)
		}
	}
	if removed > max(all/2, 1) {
		return lowered, fmt.Sprintf("%d of %d copies were removed", removed, all)
	}
	return lowered, ""
}
