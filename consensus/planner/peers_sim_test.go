package planner

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

// awaitPeers keeps the copies of an app with PEERS unready while fewer than that many of them run.
func (s *sim) awaitPeers() {
	running := map[string][]*proc{}
	for _, name := range s.names {
		for key, x := range s.hosts[name].procs {
			if x.spec.Run.Env["PEERS"] != "" && x.readyAt >= 0 && !x.gone && x.stopping == 0 {
				running[key.App] = append(running[key.App], x)
			}
		}
	}
	for _, list := range running {
		for _, x := range list {
			if len(list) < len(x.spec.Run.Env["PEERS"]) {
				x.readyAt = s.now + 1
			}
		}
	}
}

// TestDisruptionBudgetDoesNotBlockARollback gives a bad version to copies that need a quorum of each other, often while
// a host is off. A rollback, the earlier file and a fixed one must each bring the quorum back.
func TestDisruptionBudgetDoesNotBlockARollback(t *testing.T) {
	for _, seed := range seeds(t, 120) {
		tr := newTrial(t, seed, nil)
		count, perHost := 2+tr.rnd.IntN(3), tr.rnd.IntN(4) == 0
		if perHost {
			count = len(tr.names)
		}
		quorum, remedy := count/2+1, []string{"none", "rollback", "earlier", "fixed"}[tr.rnd.IntN(4)]
		version := func(goes, name string) intent.App {
			return NewApp("web", count, func(a *intent.App) {
				a.Run.Env = map[string]string{"GOES": goes, "V": name, "PEERS": strings.Repeat("x", quorum)}
				a.Update.Deadline, a.Volumes = 15*intent.Second, map[string]intent.Volume{"data": {}}
				if perHost {
					a.Count, a.PerHost, a.Volumes = nil, true, nil
				}
				if remedy != "none" {
					a.Update.OnFailure = intent.OnFailureHold
				}
			})
		}
		wait := func(seconds int) {
			for range seconds {
				tr.tick()
			}
		}
		tr.Put(version("well", "first"))
		wait(20)
		copies := tr.State.PlacementsOf("web")
		tr.rnd.Shuffle(len(copies), func(i, j int) { copies[i], copies[j] = copies[j], copies[i] })
		off := copies[:count-quorum] // each other copy is needed
		for _, p := range off {
			h := tr.hosts[p.Host]
			h.dead, h.since, h.procs = true, tr.now, map[CopyKey]*proc{}
			tr.say("%s dies", h.name)
		}
		wait(20)
		tr.say("apply a bad version of %d copies; the remedy is %s", count, remedy)
		tr.Put(version([]string{"bad", "hang"}[tr.rnd.IntN(2)], "second"))
		wait(30)
		if len(off) > 0 && tr.rnd.IntN(2) == 0 { // the bad copy need not be the first, and the next one is needed now
			tr.revive(tr.hosts[off[0].Host])
			last := slices.MaxFunc(copies[len(off):], func(a, b Placement) int { return a.N - b.N })
			if h := tr.hosts[last.Host]; h.procs[last.Key()].readyAt >= 0 {
				h.dead, h.since, h.procs = true, tr.now, map[CopyKey]*proc{}
				tr.say("%s dies", h.name)
			}
			wait(20)
		}
		switch remedy {
		case "rollback":
			tr.Apply(Command{Rollback: &Rollback{App: "web"}})
		case "earlier":
			tr.Put(version("well", "first"))
		case "fixed":
			tr.Put(version("well", "third"))
		}
		wait(120)
		st := Status(tr.State, tr.observe())[0]
		if st.Ready < quorum {
			tr.mistakes = append(tr.mistakes, fmt.Sprintf("%d copies are ready, and the quorum is %d: %s", st.Ready, quorum, st.Why))
		}
		if len(tr.mistakes) > 0 {
			t.Errorf("seed %d:\n%s\n\n%s", seed, strings.Join(tr.log, "\n"), strings.Join(tr.mistakes, "\n"))
		}
	}
}
