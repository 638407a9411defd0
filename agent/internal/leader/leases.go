package leader

import (
	"context"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/planner"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/mesh/leases"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

// minRenewalEntryGap is the least time between two renewal entries in the log, with the default timers.
// All leases of the mesh share one entry.
const minRenewalEntryGap = 500 * time.Millisecond

// leaseRenewer renews leases on the leader, and tracks how long each has gone without renewal. Most renewals are recorded
// only in memory. Some need a Raft entry, for example if they could race with a grant to another host, and those are
// committed in batches. It does nothing on hosts that do not lead, and is safe for concurrent use.
type leaseRenewer struct {
	raft   *mesh.LocalRaftServer
	clock  func() (boot string, up time.Duration)
	timers state.Timers

	mu             sync.Mutex
	renewals       leases.RenewalTracker
	term           uint64        // the Raft term in which the in-memory renewals were recorded
	termStartIndex uint64        // index of the last Raft log entry when this leader's term began
	openBatch      *renewalBatch // the batch that has not been proposed yet; nil if there is none
	kick           chan struct{}
}

// renewalBatch is a batch of lease renewals that one log entry commits.
type renewalBatch struct {
	refs  map[state.LeaseRef]bool
	done  chan struct{}
	state *state.State // the state after the entry was applied; set when done is closed
	err   error        // set if the commit failed
}

func newLeaseRenewer(raft *mesh.LocalRaftServer, clock func() (string, time.Duration), timers state.Timers) *leaseRenewer {
	return &leaseRenewer{raft: raft, clock: clock, timers: timers, kick: make(chan struct{}, 1)}
}

// beginTerm makes every lease count as renewed now. A new leader calls it after its Raft barrier.
func (l *leaseRenewer) beginTerm(term, logEnd uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.renewals.BeginTerm()
	l.term, l.termStartIndex = term, logEnd
}

// observeLeaseAges returns the time since each lease was last renewed.
func (l *leaseRenewer) observeLeaseAges(state *state.State) map[string]state.LeaseObs {
	l.mu.Lock()
	defer l.mu.Unlock()
	_, now := l.clock() // read after the state, so that an age is never overestimated
	return l.renewals.ObserveAges(state.Leases(), now)
}

// observe adds the leases to obs.
func (l *leaseRenewer) observe(obs *state.Observations, state *state.State, o *HostReports) {
	obs.Timers = l.timers
	obs.Leases = l.observeLeaseAges(state)
	for app, lo := range obs.Leases {
		if lease, ok := state.Lease(app); ok && o.leaseReportedEnded(lease) {
			lo.Ended = true
			obs.Leases[app] = lo
		}
	}
}

// run commits batches of renewals until ctx ends.
func (l *leaseRenewer) run(ctx context.Context) {
	every := min(minRenewalEntryGap, l.timers.Hold/20)
	for {
		select {
		case <-ctx.Done():
			l.failBatch(&consensus.NotLeaderError{})
			return
		case <-l.kick:
		}
		l.commit(ctx)
		if !sleep.For(ctx, every) {
			l.failBatch(&consensus.NotLeaderError{})
			return
		}
	}
}

func (l *leaseRenewer) takeBatch() *renewalBatch {
	l.mu.Lock()
	defer l.mu.Unlock()
	r := l.openBatch
	l.openBatch = nil
	return r
}

func (l *leaseRenewer) failBatch(err error) {
	if r := l.takeBatch(); r != nil {
		r.err = err
		close(r.done)
	}
}

// commit proposes the open batch as one entry.
func (l *leaseRenewer) commit(ctx context.Context) {
	r := l.takeBatch()
	if r == nil {
		return
	}
	defer close(r.done)

	node := l.raft.Node()
	if node == nil {
		r.err = &consensus.NotLeaderError{}
		return
	}
	var cmd state.RenewLeases
	for ref := range r.refs {
		cmd.Leases = append(cmd.Leases, ref)
	}

	// A renewal that takes longer than the lease lasts (Timers.Hold) is useless.
	ctx, cancel := context.WithTimeout(ctx, l.timers.Hold)
	defer cancel()
	if _, r.err = node.Apply(ctx, state.Command{RenewLeases: &cmd}); r.err == nil {
		r.state = node.State()
		l.observeLeaseAges(r.state)
	}
}

// renew renews a host's leases and returns those that are valid now. Before it answers, a majority confirms that this host
// is still the leader. Any later leader is therefore elected after the request arrived. As a new leader waits a full grace
// period before it reassigns a lease, it cannot cut this renewal short.
func (l *leaseRenewer) renew(ctx context.Context, req peerapi.LeaseRequest, id string) ([]state.LeaseRef, error) {
	node := l.raft.Node()
	if node == nil {
		return nil, &consensus.NotLeaderError{}
	}

	before := node.State()
	var asked []state.LeaseRef
	for _, ref := range req.Leases {
		lease, ok := before.Lease(ref.App)
		if ok && lease.Token == ref.Token && lease.Host == req.Host && lease.Boot == req.Boot && (id == "" || lease.HostID == id) && !lease.Over {
			asked = append(asked, ref)
		}
	}
	if len(asked) == 0 {
		return nil, nil
	}

	// A renewal in memory needs no log entry, only a confirmation of this leader's term.
	if term, ok := l.renewInMemory(before, asked); ok && term == node.Term() {
		if err := node.ConfirmLeadership(ctx, term); err != nil {
			return nil, err
		}
		return validLeases(node.State(), asked), nil
	}

	r := l.addToBatch(asked)
	select {
	case <-r.done:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if r.err != nil {
		return nil, r.err
	}
	return validLeases(r.state, asked), nil
}

// validLeases returns the leases among refs that have neither ended nor been granted again.
func validLeases(state *state.State, refs []state.LeaseRef) (good []state.LeaseRef) {
	for _, ref := range refs {
		if lease, ok := state.Lease(ref.App); ok && lease.Token == ref.Token && !lease.Over {
			good = append(good, ref)
		}
	}
	return good
}

// renewInMemory renews leases without a Raft log entry, and returns the Raft term in which the renewal is valid. It returns
// false if one of the leases needs a log entry.
func (l *leaseRenewer) renewInMemory(state *state.State, refs []state.LeaseRef) (term uint64, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	_, now := l.clock()
	for _, ref := range refs {
		lease, _ := state.Lease(ref.App)
		if !l.renewals.RenewInMemory(lease, l.termStartIndex, planner.LeaseTimestampTolerance(state, ref.App), now) {
			return 0, false
		}
	}
	return l.term, true
}

// addToBatch queues lease renewals for the next Raft entry, and returns their batch. They never join a batch that is already
// being committed. Its commit would not prove that this host was still the leader when the request arrived.
func (l *leaseRenewer) addToBatch(refs []state.LeaseRef) *renewalBatch {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.openBatch == nil {
		l.openBatch = &renewalBatch{refs: map[state.LeaseRef]bool{}, done: make(chan struct{})}
		wakeup.Send(l.kick)
	}
	for _, ref := range refs {
		l.openBatch.refs[ref] = true
	}
	return l.openBatch
}
