package reflexer

import (
	"context"
	"errors"
	"strconv"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/pause"
	"github.com/ganglion-mesh/ganglion/reflexes"
	"github.com/ganglion-mesh/ganglion/workload"
)

// Hosts keep the disruption budget (S5) without a leader. They gossip which apps have copies
// down, and of which apps they want to take one. They use the two names below, which no rule
// can have.
func downName(app string, nth int) string { return "~" + app + "/" + strconv.Itoa(nth) }

func wantName(app string) string { return "?" + app }

const (
	// budgetListen is how long a host listens for others after it announces that it wants a copy:
	// several times the gossip delay.
	budgetListen = 2 * time.Second
	// budgetRepeat is how often an announcement is repeated, and budgetExpiry is how long it counts.
	budgetRepeat = 5 * time.Second
	budgetExpiry = 3 * budgetRepeat
)

// disruptionBudget tracks the copies that this host wants to take, and those that it is taking.
// It is safe for concurrent use.
type disruptionBudget struct {
	pool        *gossip.Pool
	assignments mesh.Assignments
	copies      Copies
	rules       *ruleSet

	deciding sync.Mutex // held from the count of ready copies until one more is taken
	mu       sync.Mutex
	wants    map[string]budgetRequest // by app
	taken    map[workload.CopyID]bool // an action ends them, though they may still be ready

}

// take marks a copy as taken, until release, if may allows it. Calls are serialised, so that
// two actions never count each other's copies as ready. The next copy of the app waits for a
// new round of listening.
func (t *disruptionBudget) take(id workload.CopyID, may func() (scarce, listening bool)) (scarce, listening bool) {
	t.deciding.Lock()
	defer t.deciding.Unlock()
	if scarce, listening = may(); scarce || listening {
		return scarce, listening
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.taken[id] = true
	delete(t.wants, id.App)
	return false, false
}

// release notes that the action on a copy is over: from then on its report says whether it is ready.
func (t *disruptionBudget) release(id workload.CopyID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.taken, id)
}

// isTaken reports whether an action is ending a copy.
func (t *disruptionBudget) isTaken(id workload.CopyID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.taken[id]
}

type budgetRequest struct{ since, asked, announced time.Time }

// want records that a copy of an app is wanted. It reports whether to announce that, and
// whether this host must still listen for others.
func (t *disruptionBudget) want(app string, now time.Time) (send, listening bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for a, w := range t.wants {
		if now.Sub(w.asked) > budgetRepeat {
			delete(t.wants, a)
		}
	}
	w, ok := t.wants[app]
	if !ok {
		w.since = now
	}
	w.asked, listening = now, now.Sub(w.since) < budgetListen
	if send = listening || now.Sub(w.announced) >= budgetRepeat; send {
		w.announced = now
	}
	t.wants[app] = w
	return send, listening
}

// short reports whether a firing would exceed the disruption budget, and whether this host must
// still listen for others. An unready copy is acted on at once.
func (t *disruptionBudget) short(f reflexes.Firing) (scarce, listening bool) {
	if !takes(f.Rung.Do.Op, f.Rung.Revives()) || appOf(f.On) == "" {
		return false, false // no lookup on the path from exit to restart
	}
	ids := unreadyFirst(t.copies, onHere(t.copies, f.On))
	if len(ids) == 0 {
		return false, false
	}
	scarce, listening = t.taking(ids[0], !f.Dry && !f.Held)
	// A host that gets its turn now has yet to announce that it wants the copy.
	return scarce, listening || f.Held && readyHere(t.copies)[ids[0]] && t.shared(ids[0].App)
}

// takes reports whether an action ends running processes.
func takes(op string, revives bool) bool {
	return (op == "restart" || op == "stop") && !revives
}

// taking is like short, for one copy. It announces the request only if meant is set.
func (t *disruptionBudget) taking(id workload.CopyID, meant bool) (scarce, listening bool) {
	most := min(t.parallel(id.App), gossip.MaxPendingHosts)
	down := 0
	for _, r := range t.copies.Reports() {
		switch {
		case r.ID.App != id.App:
		case r.ID != id && (!r.Ready || t.isTaken(r.ID)):
			down++
		case r.ID == id && !r.Ready:
			return false, false
		}
	}
	if down >= most || !t.shared(id.App) {
		return down >= most, false
	}
	if meant {
		var send bool
		if send, listening = t.want(id.App, time.Now()); send {
			t.pool.AnnouncePending([]string{wantName(id.App)})
		}
	}
	for i := range most {
		there, _ := t.pool.Queue(downName(id.App, i+1), budgetExpiry)
		down += there
	}
	_, before := t.pool.Queue(wantName(id.App), budgetExpiry)
	return down+before >= most, listening
}

// shared reports whether other hosts may have copies of an app of this host.
func (t *disruptionBudget) shared(app string) bool {
	for _, a := range t.assignments.Current().Assignments {
		if a.Placement.App == app {
			return spreads(a.Spec) && len(t.pool.Members()) > 1
		}
	}
	return false
}

// spreads reports whether an app may need ready copies on several hosts.
func spreads(a intent.App) bool {
	return a.PerHost || a.Kind() == intent.KindReplicated && (a.Count == nil || *a.Count != 1)
}

// acquire waits for the other hosts, and then takes a copy or refuses. The caller must release
// a copy that it took.
func (t *disruptionBudget) acquire(ctx context.Context, id workload.CopyID) error {
	for {
		scarce, listening := t.take(id, func() (bool, bool) { return t.taking(id, true) })
		switch {
		case scarce:
			return notDoneError{errors.New(reflexes.ReasonDisruption.String())}
		case !listening:
			return nil
		case !pause.For(ctx, budgetListen/4):
			return ctx.Err()
		}
	}
}

// run gossips this host's unready copies while a reflex might take copies, until ctx ends.
func (t *disruptionBudget) run(ctx context.Context) {
	for {
		changed := t.copies.Changed()
		wait := time.Hour
		if names := t.down(); len(names) > 0 {
			wait = budgetRepeat
			if t.rules.mayTake() {
				t.pool.AnnouncePending(names)
			} else {
				changed = nil // nothing to announce, however many copies start meanwhile
			}
		}
		timer := time.NewTimer(wait)
		select {
		case <-ctx.Done():
		case <-changed:
		case <-timer.C:
		}
		timer.Stop()
		if ctx.Err() != nil {
			return
		}
	}
}

// down returns a downName for each local copy that should be ready and is not, if its app
// spreads over hosts.
func (t *disruptionBudget) down() (names []string) {
	ready := readyHere(t.copies)
	count := map[string]int{}
	for _, a := range t.assignments.Current().Assignments {
		p := a.Placement
		if count[p.App] < gossip.MaxPendingHosts && !p.Stopped && spreads(a.Spec) && !ready[workload.CopyID{App: p.App, N: p.N}] {
			count[p.App]++
			names = append(names, downName(p.App, count[p.App]))
		}
	}
	return names
}

// parallel is how many copies of an app may be changed at a time.
func (t *disruptionBudget) parallel(app string) int {
	for _, a := range t.assignments.Current().Assignments {
		if a.Placement.App == app {
			return max(a.Spec.Update.Parallel, 1)
		}
	}
	return 1
}
