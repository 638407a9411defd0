package leader

import (
	"context"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/agent/names"
	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/panics"
	"github.com/ganglion-mesh/ganglion/internal/pause"
	"github.com/ganglion-mesh/ganglion/workload"
)

// The pauses after a build of the table, for each host of the mesh. Every host gets each change,
// so the leader sends at most 1,000 answers a second.
const (
	buildGap  = 100 * time.Microsecond
	changeGap = time.Millisecond
)

// NamesTable builds the names table while this host leads, and serves its changes. It has a
// goroutine of its own, so that no commit of the leader's loop delays a change.
type NamesTable struct {
	guard   *panics.Guard
	reports *HostReports
	pool    *gossip.Pool
	pace    mesh.Pace
	stored  func() (names.Table, names.Cursor) // this host's own copy of the table

	mu      sync.Mutex
	leading bool
	journal *names.Journal // nil: no table was built in this term yet
	changed chan struct{}  // closed at the next change of the fields above
}

// run keeps the table for one term of office, until ctx ends. The first table waits for the
// reports of the live hosts, because this host's own copy may be old.
func (n *NamesTable) run(ctx context.Context, node *consensus.Node) {
	n.update(func() bool { n.leading = true; return true })
	defer n.update(func() bool { n.leading, n.journal = false, nil; return true })
	defer n.guard.Report(partNames, nil)
	stored, at := n.stored()
	for !n.reports.observe(node.State().Hosts(), n.pool.Members(), time.Now()).Settled {
		if !pause.For(ctx, max(50*time.Millisecond, n.pace.PerHost(buildGap))) {
			return
		}
	}
	for table := stored; ; {
		reported, state, begun := n.reports.News(), node.State(), time.Now()
		var again <-chan time.Time
		_ = n.guard.Do(partNames, state, func() { // after a panic the last table stays
			if table = names.Build(state, n.reports.ready(state), table); table.DropSilent(n.silent(state)) {
				again = time.After(n.pace.Heartbeat()) // no report announces a silence
			}
			table.Withdraw(n.reports.Withdrawn())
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
		pause.For(ctx, max(n.pace.PerHost(gap), 2*time.Since(begun))) // at most a third of a core is spent here
		select {
		case <-ctx.Done():
			return
		case <-reported:
		case <-again:
		case <-node.Changed(state.Revision()):
		}
	}
}

// silent returns a function that reports whether a host has missed its reports.
func (n *NamesTable) silent(state *topology.State) func(host string) bool {
	observe := sync.OnceValue(func() topology.Observations { return n.reports.observe(state.Hosts(), n.pool.Members(), time.Now()) })
	return func(host string) bool { return !mesh.Reports(observe().Hosts[host].ReportAge) }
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

// After waits up to wait for changes after a cursor, and returns them. It fails
// with a *consensus.NotLeaderError as soon as this host does not lead.
func (n *NamesTable) After(ctx context.Context, read names.Read, wait time.Duration) (names.Update, error) {
	timeout := time.NewTimer(wait)
	defer timeout.Stop()
	for late := false; ; {
		n.mu.Lock()
		leading, changed := n.leading, n.changed
		if n.journal != nil && (late || n.journal.Cursor() != read.At) {
			defer n.mu.Unlock()
			return n.journal.Answer(read), nil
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
func (o *HostReports) Withdrawn() names.Withdrawals {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.withdrawn
}

// setWithdrawn announces a change like a report, so that the table and readers of endpoints follow.
func (o *HostReports) setWithdrawn(w names.Withdrawals) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if !maps.Equal(o.withdrawn, w) {
		o.withdrawn = w
		o.seen++
		close(o.fresh)
		o.fresh = make(chan struct{})
	}
}

// ready returns the ready copies of each host that has reported.
func (o *HostReports) ready(state *topology.State) map[string]names.Reported {
	o.mu.Lock()
	held := make([]api.Report, 0, len(o.byHost))
	for _, r := range o.byHost {
		held = append(held, r.Report)
	}
	o.mu.Unlock()
	out := make(map[string]names.Reported, len(held))
	for _, r := range held {
		addr, err := netip.ParseAddr(r.Addr)
		h, _ := state.Host(r.Host)
		if err != nil || h.ID != r.HostID || r.SliceIndex == 0 {
			continue // with index 0, a starting agent does not know its copies yet
		}
		var one names.Reported
		if r.Services == nil {
			one = names.NewReported(addr.Unmap(), readyOfEarlierRelease(state, r))
		} else {
			one = names.NewReported(addr.Unmap(), r.Services.Ready)
		}
		if h.Worker { // other hosts isolate copies by their addresses
			maps.DeleteFunc(one.Ready, func(_ topology.CopyKey, l names.Listening) bool {
				return l.Own.IsValid() && (h.Block == 0 || !state.Network().Block(h.Block).Contains(l.Own))
			})
		}
		one.Version = versionsOf(r.Copies)
		out[r.Host] = withDone(one, state, r)
	}
	return out
}

// versionsOf returns names.Reported.Version for the copies of a report.
func versionsOf(copies []api.CopyReport) func(topology.CopyKey) string {
	return func(key topology.CopyKey) string {
		id := key.String()
		if i := slices.IndexFunc(copies, func(c api.CopyReport) bool { return c.ID == id }); i >= 0 {
			return copies[i].Version
		}
		return ""
	}
}

// withDone adds the copies of r that have ended with success.
func withDone(to names.Reported, state *topology.State, r api.Report) names.Reported {
	for _, c := range r.Copies {
		if c.Done == 0 {
			continue
		}
		id, _ := workload.ParseCopyID(c.ID)
		if p, ok := state.Placement(topology.CopyKey(id)); ok && c.Obs(0).Completed(p.Generation) {
			to.Done = append(to.Done, p.Key())
		}
	}
	return to
}

// readyOfEarlierRelease returns the ready copies of an agent that reports no ports.
func readyOfEarlierRelease(state *topology.State, r api.Report) (ready []names.Ready) {
	for _, c := range r.Copies {
		id, _ := workload.ParseCopyID(c.ID)
		if p, ok := state.Placement(topology.CopyKey(id)); ok && c.Ready && c.Generation == p.Generation {
			ready = append(ready, names.Ready{Copy: p.Key(), Listening: names.Listening{Ports: p.Ports}})
		}
	}
	return ready
}

// sameServices reports whether two reports say the same about service addresses.
func sameServices(a, b *api.ServicesReport) bool {
	if a == nil || b == nil {
		return a == b
	}
	return a.Mode == b.Mode && a.Why == b.Why && a.Link == b.Link && slices.EqualFunc(a.Ready, b.Ready, names.Ready.Equal) &&
		slices.Equal(a.Paths, b.Paths) && slices.Equal(a.Unreached, b.Unreached)
}
