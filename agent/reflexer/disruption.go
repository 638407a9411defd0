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
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/reflexes"
	"github.com/ganglion-mesh/ganglion/workload"
)

// unreadyCopyGossipName returns the name under which this host gossips its nth unready copy of an app. Hosts enforce the
// disruption budget (S5) without a leader: each gossips its unready copies, and its requests to stop a copy
// (stopRequestGossipName). Neither kind of name can collide with a rule's name.
func unreadyCopyGossipName(app string, nth int) string { return "~" + app + "/" + strconv.Itoa(nth) }

func stopRequestGossipName(app string) string { return "?" + app }

const (
	// budgetListen is how long a host listens for other hosts after it announces that it wants to stop a copy. It is several
	// times the gossip delay.
	budgetListen = 2 * time.Second
	// budgetRepeat is how often an announcement is repeated, and budgetExpiry is how long it counts.
	budgetRepeat = 5 * time.Second
	budgetExpiry = 3 * budgetRepeat
)

// disruptionBudget limits how many ready copies of an app reflexes stop at a time. It tracks the copies that this host wants
// to stop and those that it is stopping. It is safe for concurrent use.
type disruptionBudget struct {
	pool        *gossip.Pool
	assignments mesh.Assignments
	copies      Copies
	rules       *ruleSet

	deciding sync.Mutex // held from counting the ready copies until one more is marked as taken
	mu       sync.Mutex
	wants    map[string]budgetRequest // this host's pending requests to stop a copy, by app
	taken    map[workload.CopyID]bool // an action is stopping these copies, though they may still be ready

}

// tryReserveCopy marks a copy as being stopped if the callback check allows it. The mark stays until release is called.
// Calls are serialised, so that two actions never count each other's copies as ready. Before this host stops another copy of
// the app, it must wait for other hosts' requests again.
func (b *disruptionBudget) tryReserveCopy(id workload.CopyID, check func() (scarce, listening bool)) (scarce, listening bool) {
	b.deciding.Lock()
	defer b.deciding.Unlock()
	if scarce, listening = check(); scarce || listening {
		return scarce, listening
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.taken[id] = true
	delete(b.wants, id.App)
	return false, false
}

// release records that the action on a copy is over. From then on the copy's report decides whether it counts as ready.
func (b *disruptionBudget) release(id workload.CopyID) {
	b.mu.Lock()
	defer b.mu.Unlock()
	delete(b.taken, id)
}

// isCopyReserved reports whether an action is stopping or restarting a copy.
func (b *disruptionBudget) isCopyReserved(id workload.CopyID) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.taken[id]
}

type budgetRequest struct{ since, asked, announced time.Time }

// recordStopRequest records that this host wants to stop a copy of an app. It reports whether to announce that in gossip now, and
// whether this host must still listen for other hosts.
func (b *disruptionBudget) recordStopRequest(app string, now time.Time) (send, listening bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for a, w := range b.wants {
		if now.Sub(w.asked) > budgetRepeat {
			delete(b.wants, a)
		}
	}

	w, ok := b.wants[app]
	if !ok {
		w.since = now
	}
	w.asked, listening = now, now.Sub(w.since) < budgetListen
	if send = listening || now.Sub(w.announced) >= budgetRepeat; send {
		w.announced = now
	}
	b.wants[app] = w
	return send, listening
}

// checkFiring reports whether a rule's action would exceed the disruption budget (scarce), and whether this host must still
// wait for competing requests from other hosts (listening). Both are false for an action on an unready copy.
func (b *disruptionBudget) checkFiring(f reflexes.Firing) (scarce, listening bool) {
	if !stopsProcesses(f.Rung.Do.Op, f.Rung.Revives()) || appOf(f.On) == "" {
		return false, false // skip the lookups below, so that an exited copy is restarted without delay
	}
	ids := unreadyFirst(b.copies, localCopiesOf(b.copies, f.On))
	if len(ids) == 0 {
		return false, false
	}
	scarce, listening = b.checkCopy(ids[0], !f.Dry && !f.Held)
	// A firing that was held back has not been announced in gossip. If its turn begins now, this host must still announce it
	// and wait for other hosts' requests.
	return scarce, listening || f.Held && localReadiness(b.copies)[ids[0]] && b.hasRemoteCopies(ids[0].App)
}

// stopsProcesses reports whether an action ends running processes. Restarting a copy that has exited (revives) does not.
func stopsProcesses(op string, revives bool) bool {
	return (op == "restart" || op == "stop") && !revives
}

// checkCopy reports whether stopping one copy would exceed the disruption budget, and whether this host must still listen
// for other hosts. It announces the request in gossip only if announce is set.
func (b *disruptionBudget) checkCopy(id workload.CopyID, announce bool) (scarce, listening bool) {
	limit := min(b.maxParallel(id.App), gossip.MaxPendingHosts)
	down := 0
	for _, r := range b.copies.Reports() {
		switch {
		case r.ID.App != id.App:
		case r.ID != id && (!r.Ready || b.isCopyReserved(r.ID)):
			down++
		case r.ID == id && !r.Ready:
			return false, false
		}
	}

	if down >= limit || !b.hasRemoteCopies(id.App) {
		return down >= limit, false
	}
	if announce {
		var send bool
		if send, listening = b.recordStopRequest(id.App, time.Now()); send {
			b.pool.AnnouncePending([]string{stopRequestGossipName(id.App)})
		}
	}

	// Add the copies that are down on other hosts, and the hosts that are ahead in the queue.
	for i := range limit {
		there, _ := b.pool.Queue(unreadyCopyGossipName(id.App, i+1), budgetExpiry)
		down += there
	}
	_, before := b.pool.Queue(stopRequestGossipName(id.App), budgetExpiry)
	return down+before >= limit, listening
}

// hasRemoteCopies reports whether other hosts may run copies of an app that is assigned to this host.
func (b *disruptionBudget) hasRemoteCopies(app string) bool {
	for _, a := range b.assignments.Current().Assignments {
		if a.Placement.App == app {
			return spansHosts(a.Spec) && len(b.pool.Members()) > 1
		}
	}
	return false
}

// spansHosts reports whether an app may need ready copies on several hosts.
func spansHosts(a intent.App) bool {
	return a.PerHost || a.Kind() == intent.KindReplicated && (a.Count == nil || *a.Count != 1)
}

// acquire listens for other hosts and then reserves a copy for a disruptive action, or fails if the budget is used up. After
// a success the caller must call release.
func (b *disruptionBudget) acquire(ctx context.Context, id workload.CopyID) error {
	for {
		scarce, listening := b.tryReserveCopy(id, func() (bool, bool) { return b.checkCopy(id, true) })
		switch {
		case scarce:
			return notDoneError{errors.New(reflexes.ReasonDisruption.String())}
		case !listening:
			return nil
		case !sleep.For(ctx, budgetListen/4):
			return ctx.Err()
		}
	}
}

// run gossips this host's unready copies, as long as a reflex might stop copies, until ctx ends.
func (b *disruptionBudget) run(ctx context.Context) {
	for {
		changed := b.copies.Changed()
		wait := time.Hour
		if names := b.unreadyCopyGossipNames(); len(names) > 0 {
			wait = budgetRepeat
			if b.rules.mayStopCopies() {
				b.pool.AnnouncePending(names)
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

// unreadyCopyGossipNames returns an unreadyCopyGossipName for each local copy that should be ready and is not, if its app
// spreads over hosts.
func (b *disruptionBudget) unreadyCopyGossipNames() (names []string) {
	ready := localReadiness(b.copies)
	count := map[string]int{}
	for _, a := range b.assignments.Current().Assignments {
		p := a.Placement
		if count[p.App] < gossip.MaxPendingHosts && !p.Stopped && spansHosts(a.Spec) && !ready[workload.CopyID{App: p.App, N: p.N}] {
			count[p.App]++
			names = append(names, unreadyCopyGossipName(p.App, count[p.App]))
		}
	}
	return names
}

// maxParallel is how many copies of an app may be changed at a time.
func (b *disruptionBudget) maxParallel(app string) int {
	for _, a := range b.assignments.Current().Assignments {
		if a.Placement.App == app {
			return max(a.Spec.Update.Parallel, 1)
		}
	}
	return 1
}
