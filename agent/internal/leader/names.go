package leader

import (
	"context"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/lib/panics"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/wire/names"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// These constants limit how often the leader rebuilds the service discovery table. It pauses for buildGap per host after a
// build that changed nothing, and for changeGap per host after a change. Every host fetches every change, so 1 ms per host
// caps the load at 1,000 fetches a second.
const (
	buildGap  = 100 * time.Microsecond
	changeGap = time.Millisecond
)

// NamesTable builds the names table (the service addresses and ready copies of all apps) while this host leads, and
// serves its changes. It has its own goroutine, so that no commit in the leader's loop delays a change.
type NamesTable struct {
	guard   *panics.Guard
	reports *HostReports
	pool    *gossip.Pool
	pace    mesh.AdaptiveTiming
	stored  func() (names.Table, names.Cursor) // returns this host's own copy of the table

	mu      sync.Mutex
	leading bool
	journal *names.Journal // nil until a table has been built in this term
	changed chan struct{}  // closed at the next change of the fields above
}

// run maintains the names table for one Raft term, until ctx ends. The first build waits for the reports of the live
// hosts, because this host's stored table may be outdated.
func (n *NamesTable) run(ctx context.Context, node *consensus.Node) {
	n.update(func() bool { n.leading = true; return true })
	defer n.update(func() bool { n.leading, n.journal = false, nil; return true })
	defer n.guard.ReportResult(partNames, nil)

	stored, at := n.stored()
	for !n.reports.observe(node.State().Hosts(), n.pool.Members(), time.Now()).Settled {
		if !sleep.For(ctx, max(50*time.Millisecond, n.pace.ScaleByHostCount(buildGap))) {
			return
		}
	}

	for table := stored; ; {
		reported, state, begun := n.reports.News(), node.State(), time.Now()
		var silenceCheck <-chan time.Time
		_ = n.guard.Do(partNames, state, func() { // if the build panics, keep serving the previous table
			if table = names.Build(state, n.reports.readyCopies(state), table); table.DropStaleRoleClaims(n.missedReportsPredicate(state)) {
				silenceCheck = time.After(n.pace.Heartbeat()) // a host that falls silent sends no report, so a timer is needed
			}
			table.TakeOutOfRotation(n.reports.Withdrawn())
		})

		changed := n.update(func() bool {
			if n.journal != nil {
				return n.journal.Set(table)
			}
			n.journal = names.NewJournal(mesh.NewID(), table)
			n.journal.Remember(stored, at)
			return true
		})

		gap := buildGap
		if changed {
			gap = changeGap
		}
		sleep.For(ctx, max(n.pace.ScaleByHostCount(gap), 2*time.Since(begun))) // this loop uses at most a third of a core
		select {
		case <-ctx.Done():
			return
		case <-reported:
		case <-silenceCheck:
		case <-node.Changed(state.Revision()):
		}
	}
}

// missedReportsPredicate returns a function that reports whether a host has missed its reports.
func (n *NamesTable) missedReportsPredicate(st *state.State) func(host string) bool {
	observe := sync.OnceValue(func() state.Observations { return n.reports.observe(st.Hosts(), n.pool.Members(), time.Now()) })
	return func(host string) bool { return !mesh.IsReportRecent(observe().Hosts[host].ReportAge) }
}

// update runs change under the lock, and returns its result. If that is true, it wakes the readers.
func (n *NamesTable) update(change func() bool) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	changed := change()
	if changed {
		close(n.changed)
		n.changed = make(chan struct{})
	}
	return changed
}

// After is a long poll for changes to the service discovery table since the request's cursor. It returns as soon as there is
// a change, or when maxWait has passed. It fails with a *consensus.NotLeaderError as soon as this host is not the leader.
func (n *NamesTable) After(ctx context.Context, req names.ChangesRequest, maxWait time.Duration) (names.Update, error) {
	timeout := time.NewTimer(maxWait)
	defer timeout.Stop()
	for late := false; ; {
		n.mu.Lock()
		leading, changed := n.leading, n.changed
		if n.journal != nil && (late || n.journal.Cursor() != req.At) {
			defer n.mu.Unlock()
			return n.journal.ChangesFor(req), nil
		}
		n.mu.Unlock()
		if !leading || late {
			return names.Update{}, &consensus.NotLeaderError{}
		}
		select {
		case <-ctx.Done():
			return names.Update{}, ctx.Err()
		case <-timeout.C:
			late = true
		case <-changed:
		}
	}
}

// Withdrawn returns the copies that get no new connections. The caller must not modify the result.
func (hr *HostReports) Withdrawn() names.CopiesOutOfRotation {
	hr.mu.Lock()
	defer hr.mu.Unlock()
	return hr.withdrawn
}

// setCopiesOutOfRotation sets the copies that get no new connections. It signals a change as a new report would, so that the
// names table and the readers of endpoints are updated.
func (hr *HostReports) setCopiesOutOfRotation(w names.CopiesOutOfRotation) {
	hr.mu.Lock()
	defer hr.mu.Unlock()
	if !maps.Equal(hr.withdrawn, w) {
		hr.withdrawn = w
		hr.announceChangeLocked()
	}
}

// readyCopies returns the ready copies of each host that has reported.
func (hr *HostReports) readyCopies(state *state.State) map[string]names.Reported {
	hr.mu.Lock()
	held := make([]peerapi.Report, 0, len(hr.byHost))
	for _, r := range hr.byHost {
		held = append(held, r.Report)
	}
	hr.mu.Unlock()

	out := make(map[string]names.Reported, len(held))
	for _, r := range held {
		addr, err := netip.ParseAddr(r.Addr)
		h, _ := state.Host(r.Host)
		if err != nil || h.ID != r.HostID || r.SliceIndex == 0 {
			continue // SliceIndex 0 means that the agent is starting and does not know its copies yet
		}
		var reportedCopies names.Reported
		if r.Services == nil {
			reportedCopies = names.IndexReadyCopies(addr.Unmap(), readyCopiesOfLegacyAgent(state, r))
		} else {
			reportedCopies = names.IndexReadyCopies(addr.Unmap(), r.Services.Ready)
			reportedCopies.Sources = r.Services.Sources
		}
		// Workers are not trusted, so drop copies whose IP address is outside the worker's subnet. Network isolation
		// identifies copies by address, and a false one could bypass it.
		if h.Worker {
			maps.DeleteFunc(reportedCopies.Ready, func(_ topology.CopyKey, l names.Listening) bool {
				return l.Own.IsValid() && (h.Block == 0 || !state.Network().Subnet(h.Block).Contains(l.Own))
			})
		}
		reportedCopies.Version = copyVersionLookup(r.Copies)
		out[r.Host] = addCompletedCopies(reportedCopies, state, r)
	}
	return out
}

// copyVersionLookup returns a function that looks up the version of a copy in a report, for names.Reported.Version.
func copyVersionLookup(copies []peerapi.CopyReport) func(topology.CopyKey) string {
	return func(key topology.CopyKey) string {
		id := key.String()
		if i := slices.IndexFunc(copies, func(c peerapi.CopyReport) bool { return c.ID == id }); i >= 0 {
			return copies[i].Version
		}
		return ""
	}
}

// addCompletedCopies adds the copies of r that have ended with success.
func addCompletedCopies(reported names.Reported, state *state.State, r peerapi.Report) names.Reported {
	for _, c := range r.Copies {
		if c.Done == 0 {
			continue
		}
		id, _ := workload.ParseCopyID(c.ID)
		if p, ok := state.Placement(topology.CopyKey(id)); ok && c.Obs(0).Completed(p.Generation) {
			reported.Done = append(reported.Done, p.Key())
		}
	}
	return reported
}

// readyCopiesOfLegacyAgent returns the ready copies of an agent that reports no ports.
func readyCopiesOfLegacyAgent(state *state.State, r peerapi.Report) (ready []names.Ready) {
	for _, c := range r.Copies {
		id, _ := workload.ParseCopyID(c.ID)
		if p, ok := state.Placement(topology.CopyKey(id)); ok && c.Ready && c.Generation == p.Generation {
			ready = append(ready, names.Ready{Copy: p.Key(), Listening: names.Listening{Ports: p.Ports}})
		}
	}
	return ready
}

// sameServices reports whether two reports on service addresses are equivalent.
func sameServices(a, b *peerapi.ServicesReport) bool {
	if a == nil || b == nil {
		return a == b
	}
	return a.Mode == b.Mode && a.Why == b.Why && a.Link == b.Link && slices.EqualFunc(a.Ready, b.Ready, names.Ready.Equal) &&
		slices.Equal(a.Paths, b.Paths) && slices.Equal(a.Unreached, b.Unreached) && slices.Equal(a.Sources, b.Sources)
}
