package virtual

import (
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

func TestInvariantsHoldUnderRandomFaults(t *testing.T) {
	tiertest.Heavy(t, "takes seconds of CPU time")
	var fixed figures
	total := map[string]int{}
	seeds(t, 10, func(t *testing.T, seed uint64) {
		zones := map[string]map[string]string{}
		for i := 1; i <= 5; i++ {
			zones[hostName(i)] = map[string]string{"zone": string(rune('a' + i%2))}
		}
		Run(t, Config{Hosts: 5, Seed: seed, Labels: zones, Surge: 1}, func(t *testing.T, m *Mesh) {
			m.Form()
			n := NewNemesis(m, seed)
			n.Rage(3 * time.Minute)
			fixed.add(n.Fix(120 * time.Second))
			if err := n.Bit(); err != nil {
				t.Errorf("the run proves nothing: %v", err)
			}
			for act, times := range n.Done {
				total[act] += times
			}
		})
	})
	t.Logf("done: %v", total)
	fixed.hold(t, "all as it should be after the faults", 120*time.Second)
}
