package planner

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

// The copies of a lost host start elsewhere a few at a time, once the previous ones are ready
// or have timed out. A small number of copies starts at once.
func TestCopiesOfALostHostRestartAFewAtATime(t *testing.T) {
	for _, c := range []struct {
		goes         string
		copies, most int // copies in all, seconds until the last is placed again
	}{{"well", 16, 10}, {"well", 200, 40}, {"slow", 200, 80}, {"hang", 60, 60}} {
		s := &sim{World: NewWorld(t), rnd: rand.New(rand.NewPCG(1, 5)), hosts: map[string]*simHost{}, excused: map[string]bool{}}
		for i := range 4 {
			s.addHost(fmt.Sprintf("h%d", i+1), "a")
		}
		s.Put(NewApp("web", c.copies, func(a *intent.App) { a.Run.Env = map[string]string{"GOES": c.goes} }))
		for range 60 {
			s.tick()
		}
		h := s.hosts["h1"]
		h.dead, h.since, h.procs = true, s.now, map[CopyKey]*proc{}
		died, last := s.now, 0
		for range 2 * c.most {
			before := s.State
			s.tick()
			came := map[string]int{}
			for _, p := range s.State.PlacementsOf("web") {
				if old, _ := before.Placement(p.Key()); old.Host != p.Host {
					came[p.Host]++
					last = s.now - died
				}
			}
			for host, n := range came {
				if n > minConcurrentStarts {
					s.mistake("%d copies come to %s at once", n, host)
				}
			}
		}
		if left := len(s.State.PlacementsOn("h1")); left > 0 || last > c.most {
			s.mistake("%d copies are left, the last one went after %d s", left, last)
		}
		t.Logf("%d copies that go %s: elsewhere after %d s", c.copies, c.goes, last)
		if len(s.mistakes) > 0 {
			t.Errorf("%+v:\n%s", c, strings.Join(s.mistakes, "\n"))
		}
	}
}
