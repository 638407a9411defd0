package reflexer

import (
	"context"
	"errors"
	"strconv"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// unreadyCopyGossipName returns the gossip key with which this host announces its nth unready copy of an app. These
// announcements let the hosts enforce the disruption budget without a leader. The same gossip messages also carry rule
// names, so the key starts with a character that those cannot contain.
func unreadyCopyGossipName(app string, nth int) string { return "~" + app + "/" + strconv.Itoa(nth) }

func stopRequestGossipName(app string) string { return "?" + app }

const (
	// budgetListen is how long a host listens for other hosts after it announces that it wants to stop a copy. It is several
	// times the gossip delay.
	budgetListen = 2 * time.Second
	// A host gossips its unready copies and its plans to stop a copy every budgetRepeat. Other hosts discard such a message
	// after budgetExpiry.
	budgetRepeat = 5 * time.Second
	budgetExpiry = 3 * budgetRepeat
)

// disruptionBudget keeps automatic actions from stopping too many copies of an app at once. It tracks the copies that this
// host wants to stop and those that it is stopping. It is safe for concurrent use.
type disruptionBudget struct {
	pool        *gossip.Pool
	assignments mesh.Assignments
	copies      Copies
	rules       *ruleSet

	deciding     sync.Mutex // makes checking the budget and reserving a copy one atomic step
	mu           sync.Mutex
	pendingStops map[string]pendingStopRequest // this host's pending requests to stop a copy, by app
	reserved     map[workload.CopyID]bool      // an action is stopping these copies, though they may still be ready

}

// tryReserveCopy runs the given budget check and, if it passes, counts the copy as down until release is called. Calls are
// serialized, so that two actions cannot both take the last free slot. A success uses up this host's gossiped request:
// stopping another copy needs a new one.
func (b *disruptionBudget) tryReserveCopy(id workload.CopyID, check func() (overBudget, mustWait bool)) (scarce, listening bool) {
	b.deciding.Lock()
	defer b.deciding.Unlock()
	if scarce, listening = check(); scarce || listening {
		return scarce, listening
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.reserved[id] = true
	delete(b.pendingStops, id.App)
	return false, false
}

// release records that the action on a copy is over. From then on the copy's report decides whether it counts as ready.
func (b *disruptionBudget) release(id workload.CopyID) {
	b.mu.Lock()
	defer b.mu.Unlock()
	delete(b.reserved, id)
}

// isCopyReserved reports whether an action is stopping or restarting a copy.
func (b *disruptionBudget) isCopyReserved(id workload.CopyID) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.reserved[id]
}

type pendingStopRequest struct{ firstRequestedAt, lastRequestedAt, lastGossipedAt time.Time }

// recordStopRequest records that this host wants to stop a copy of an app. It reports whether the request is due to be
// gossiped. It also reports whether the request is so new that competing ones from other hosts may not have arrived yet.
func (b *disruptionBudget) recordStopRequest(app string, now time.Time) (shouldGossip, mustWait bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for a, w := range b.pendingStops {
		if now.Sub(w.lastRequestedAt) > budgetRepeat {
			delete(b.pendingStops, a)
		}
	}

	w, ok := b.pendingStops[app]
	if !ok {
		w.firstRequestedAt = now
	}
	w.lastRequestedAt, mustWait = now, now.Sub(w.firstRequestedAt) < budgetListen
	if shouldGossip = mustWait || now.Sub(w.lastGossipedAt) >= budgetRepeat; shouldGossip {
		w.lastGossipedAt = now
	}
	b.pendingStops[app] = w
	return shouldGossip, mustWait
}

// checkAction checks the action of a triggered rule against the disruption budget. The action may proceed if both results
// are false. mustWait means that competing requests from other hosts may still arrive. Actions on unready copies always
// pass.
func (b *disruptionBudget) checkAction(f reflexes.Firing) (overBudget, mustWait bool) {
	if !stopsProcesses(f.Rung.Do.Op, f.Rung.RestartsExitedCopy()) || appOf(f.On) == "" {
		return false, false // skip the lookups below, so that an exited copy is restarted without delay
	}
	ids := unreadyFirst(b.copies, localCopiesOf(b.copies, f.On))
	if len(ids) == 0 {
		return false, false
	}
	overBudget, mustWait = b.checkCopyStop(ids[0], !f.Dry && !f.Held)
	// While an action waits for its turn among the hosts, its stop request is not gossiped. So even if that wait ends now,
	// the host cannot act before it has sent the request and given other hosts time to compete.
	return overBudget, mustWait || f.Held && localReadiness(b.copies)[ids[0]] && b.hasRemoteCopies(ids[0].App)
}

// stopsProcesses reports whether an action ends running processes. Restarting a copy that has already exited does not.
func stopsProcesses(op string, copyAlreadyExited bool) bool {
	return (op == "restart" || op == "stop") && !copyAlreadyExited
}

// checkCopyStop reports whether stopping one copy would exceed the app's disruption budget. With announce = true, it also
// gossips this host's intention to stop the copy. mustWait is then true until competing requests from other hosts have had
// time to arrive.
func (b *disruptionBudget) checkCopyStop(id workload.CopyID, announce bool) (overBudget, mustWait bool) {
	limit := min(b.maxParallel(id.App), gossip.MaxPendingHosts)
	down := 0
	for _, r := range b.copies.Reports() {
		switch {
		case r.ID.App != id.App:
		case r.ID != id && (!r.Ready || b.isCopyReserved(r.ID)):
			down++
		case r.ID == id && (!r.Ready || r.Exited):
			return false, false
		}
	}

	if down >= limit || !b.hasRemoteCopies(id.App) {
		return down >= limit, false
	}
	if announce {
		var send bool
		if send, mustWait = b.recordStopRequest(id.App, time.Now()); send {
			b.pool.AnnouncePendingActions([]string{stopRequestGossipName(id.App)})
		}
	}

	// So far only local copies are counted. Also count the unready copies on other hosts, and one for each host whose own
	// stop request has priority over this one.
	for i := range limit {
		there, _ := b.pool.PositionInActionQueue(unreadyCopyGossipName(id.App, i+1), budgetExpiry)
		down += there
	}
	_, before := b.pool.PositionInActionQueue(stopRequestGossipName(id.App), budgetExpiry)
	return down+before >= limit, mustWait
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

// acquire takes a slot of the app's disruption budget, so that the copy may be stopped. It may first wait a few seconds for
// competing requests from other hosts. It fails if the budget is used up. After a success, the caller must call release.
func (b *disruptionBudget) acquire(ctx context.Context, id workload.CopyID) error {
	for {
		overBudget, mustWait := b.tryReserveCopy(id, func() (bool, bool) { return b.checkCopyStop(id, true) })
		switch {
		case overBudget:
			return actionSkippedError{errors.New(reflexes.ReasonDisruption.String())}
		case !mustWait:
			return nil
		case !sleep.For(ctx, budgetListen/4):
			return ctx.Err()
		}
	}
}

// run gossips this host's unready copies until ctx ends, so that other hosts can count them against the disruption budget.
// It sends nothing if there is no rule that can stop a copy.
func (b *disruptionBudget) run(ctx context.Context) {
	for {
		changed := b.copies.Changed()
		wait := time.Hour
		if names := b.unreadyCopyGossipNames(); len(names) > 0 {
			wait = budgetRepeat
			if b.rules.mayStopCopies() {
				b.pool.AnnouncePendingActions(names)
			} else {
				changed = nil // no rule can stop a copy, so there is no need to wake up when copies change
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

// unreadyCopyGossipNames returns one gossip key for each local copy that should be ready but is not. It skips apps that run
// on a single host, because no other host needs to know about those.
func (b *disruptionBudget) unreadyCopyGossipNames() (names []string) {
	ready := localReadiness(b.copies)
	count := map[string]int{}
	for _, a := range b.assignments.Current().Assignments {
		p := a.Placement
		excused := p.Stopped && a.StoppedBy == "" // a stop by a reflex counts, or a rule could stop all copies one by one
		if count[p.App] < gossip.MaxPendingHosts && !excused && spansHosts(a.Spec) && !ready[workload.CopyID{App: p.App, N: p.N}] {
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
