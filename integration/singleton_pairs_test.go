package integration

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

const (
	singletons = 8 // per mesh
	// meshes take pairs of faults from one list. With three, two cores can fall behind for good:
	// each lease that ends late starts a keeper and a copy, which delays more leases.
	meshes = 2

	// patience bounds the time for all pairs, so that a slow machine has time left for the other
	// tests of the package.
	patience = 18 * time.Minute
)

// faultPairs is the total: a slow machine takes longer and runs no fewer.
var faultPairs = flag.Int("pairs", len(faults)*len(faults), "how many pairs of faults TestSingletonsNeverRunTwiceAndComeBackUnderPairsOfFaults injects")

// shortLease are lease timers that make failovers quick.
var shortLease = state.Timers{Hold: time.Second, Kill: 300 * time.Millisecond, Grace: 2 * time.Second}

// campaign is a list of pairs of faults that several meshes share: each takes the next pair
// when it has finished the previous one.
type campaign struct {
	timers state.Timers
	least  int // pairs that have to be reached
	most   int
	end    time.Time // no pair begins later

	forming sync.Mutex

	mu      sync.Mutex // guards the fields below
	rnd     *rand.Rand
	queue   [][2]fault
	begun   int
	done    int
	changes int                      // of owner
	worst   map[string]time.Duration // longest time without an owner
}

// next returns the next pair and its number, from 1; 0: there is none.
func (c *campaign) next() (pair [2]fault, number int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.begun == c.most || time.Now().After(c.end) {
		return pair, 0
	}
	if len(c.queue) == 0 {
		c.queue = everyPair(c.rnd)
	}
	pair, c.queue = c.queue[0], c.queue[1:]
	c.begun++
	return pair, c.begun
}

// Meshes of eight singletons each get pairs of faults, in all combinations. There
// is one copy of a singleton (S4): no copy finds its lock held, tokens rise, and each
// singleton is back within the window of its timers. make soak sets a duration instead of a
// count, and uses the default timers. No other test runs beside its agents.
func TestSingletonsNeverRunTwiceAndComeBackUnderPairsOfFaults(t *testing.T) {
	tiertest.Slow(t, "needs real hosts")
	c := &campaign{
		timers: shortLease, least: *faultPairs, most: *faultPairs, end: time.Now().Add(patience),
		rnd: rand.New(rand.NewPCG(4, 3+tiertest.Seeds(t, 1)[0])), worst: map[string]time.Duration{},
	}
	if soak := os.Getenv("GANGLION_TEST_SOAK"); soak != "" {
		d, err := time.ParseDuration(soak)
		if err != nil {
			t.Fatal(err)
		}
		c.timers, c.least, c.most, c.end = state.DefaultTimers(), meshes, 1<<30, time.Now().Add(d)
	}
	// No t.Parallel: it runs only as many tests as there are cores, and the meshes mostly wait.
	var all sync.WaitGroup
	for i := range meshes {
		all.Go(func() {
			t.Run(fmt.Sprintf("mesh%d", i), func(t *testing.T) { c.torment(t, uint64(i)) })
		})
	}
	all.Wait()
	t.Logf("%d pairs of faults, %d changes of owner; longest without one: %v", c.done, c.changes, c.worst)
	if c.done < c.least {
		t.Errorf("%d pairs of faults, want at least %d", c.done, c.least)
	}
	if c.changes < c.done/4 {
		t.Errorf("the faults did not bite: %d changes of owner in %d pairs", c.changes, c.done)
	}
}

// form makes a mesh of five hosts with its singletons. The meshes form one after the other:
// starting all agents at once would only test the machine.
func (c *campaign) form(t *testing.T, seed uint64) (*nemesis, witness) {
	c.forming.Lock()
	defer c.forming.Unlock()
	r := rig.New(t, 5)
	r.Env = []string{fmt.Sprintf("GANGLION_TEST_LEASE=%s,%s,%s", c.timers.Hold, c.timers.Kill, c.timers.Grace)}
	for _, h := range r.Hosts {
		h.Session = true // or each starting keeper would get as much CPU time as all agents together
	}
	r.Start()
	awaitVoters(t, r, 3)
	w := newWitness(t)
	h := r.Hosts[0]
	h.Must("apply", "--detach", h.File("one.hcl", w.singletons(singletons)))
	awaitReady(t, h, w.appName(singletons-1), 1)
	return &nemesis{t: t, rig: r, rnd: rand.New(rand.NewPCG(seed, tiertest.Seeds(t, 1)[0])), unit: c.timers.Hold}, w
}

// torment injects pairs of faults into a mesh of its own until none is left.
func (c *campaign) torment(t *testing.T, seed uint64) {
	n, w := c.form(t, seed)
	o := watchOwners(w, singletons)
	defer o.stop()

	for {
		rig.Await(t, o.owned)
		c.awaitWhole(t, n.rig)
		pair, number := c.next()
		if number == 0 {
			break
		}
		before, begun := queued(n.rig), time.Now()
		b := n.strike(pair, w.holder(t, n.rig, w.appName(n.rnd.IntN(singletons))))
		if w.check(t); t.Failed() {
			t.Fatalf("pair %d: %s", number, b.what)
		}
		rig.Await(t, o.owned)
		gap, app := o.longest(begun, b.since)
		c.judge(t, fmt.Sprintf("pair %d: %s: %s", number, b.what, app), b, gap, before.most(queued(n.rig)))
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	for i := range singletons {
		c.changes += w.checkTokens(t, w.appName(i))
	}
}

// awaitWhole waits until a mesh is healthy, so that only the next faults are judged. The failure
// gate (S9) has to open too: under further faults it never would, and no singleton would move.
func (c *campaign) awaitWhole(t *testing.T, r *rig.Rig) {
	waittest.Within(t, 4*time.Minute, "the mesh is whole", func() error {
		var hosts []api.Host
		var m api.Mesh
		if err := r.Hosts[0].Get("/v1/hosts", &hosts); err != nil {
			return err
		}
		for _, h := range hosts {
			if h.Status == "failed" || h.Note != "" {
				return fmt.Errorf("%s is %s: %s", h.Name, h.Status, h.Note)
			}
		}
		if err := r.Hosts[0].Get("/v1/mesh", &m); err != nil {
			return err
		}
		if m.Held != "" {
			return fmt.Errorf("nothing is moved: %s", m.Held)
		}
		return nil
	})
}

// judge checks that no singleton was without an owner for longer than its timers allow.
// starved is the longest time that a process of the mesh waited for a CPU, which is near zero
// on an idle machine.
func (c *campaign) judge(t *testing.T, what string, b blow, gap, starved time.Duration) {
	limit, class := c.timers.FailoverTime(), "one host lost"
	if b.leader {
		limit, class = limit+state.LeaderWindow, "the leader lost"
	}
	if !b.whole {
		limit, class = c.timers.FailoverTime()+state.LeaderWindow, "all hosts back"
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.done++
	c.worst[class] = max(c.worst[class], gap)
	if gap > limit {
		t.Logf("%s had no owner for %s, over %s; a process was starved for %s", what, gap, limit, starved)
	}
	if gap > limit+starved {
		t.Errorf("that is not the machine's fault")
	}
}

// waits holds how long each process of a mesh has waited for a CPU.
type waits map[int]time.Duration

// queued reads the waits from the scheduler statistics of each thread.
func queued(r *rig.Rig) waits {
	w := waits{}
	for _, h := range r.Hosts {
		for _, pid := range h.Pids() {
			threads, _ := os.ReadDir(fmt.Sprintf("/proc/%d/task", pid))
			for _, e := range threads {
				b, _ := os.ReadFile(fmt.Sprintf("/proc/%d/task/%s/schedstat", pid, e.Name()))
				var ran, waited int64
				fmt.Sscan(string(b), &ran, &waited)
				w[pid] += time.Duration(waited)
			}
		}
	}
	return w
}

// most is the longest that one process has waited until later.
func (w waits) most(later waits) (most time.Duration) {
	for pid, d := range later {
		most = max(most, d-w[pid])
	}
	return most
}

// holder returns the host on which an app last started.
func (w witness) holder(t *testing.T, r *rig.Rig, app string) *rig.Host {
	t.Helper()
	list := w.tenures(t, app)
	for _, h := range r.Hosts {
		if h.Name == list[len(list)-1].host {
			return h
		}
	}
	t.Fatalf("%s ran on %+v", app, list)
	return nil
}
