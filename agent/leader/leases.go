package leader

import (
	"context"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/leases"
	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/planner"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/notify"
	"github.com/ganglion-mesh/ganglion/internal/pause"
)

// renewEvery is the least time between two renewal entries in the log, with the default timers.
// All leases of the mesh share one entry.
const renewEvery = 500 * time.Millisecond

// lessor is a leader's side of singleton leases: it renews them, and knows since when each
// has not been renewed. Most renewals stay in its memory; it commits the others in batches. On hosts that do
// not lead it does nothing. It is safe for concurrent use.
type lessor struct {
	raft   *mesh.RaftSlot
	clock  func() (boot string, up time.Duration)
	timers topology.Timers

	mu        sync.Mutex
	book      leases.Book
	term      uint64    // of the book
	inherited uint64    // the end of the log when the book began
	next      *renewals // the open batch; nil: none
	kick      chan struct{}
}

// renewals is a batch that one log entry commits.
type renewals struct {
	refs  map[topology.LeaseRef]bool
	done  chan struct{}
	state *topology.State // includes the entry, once done
	err   error           // set if the commit failed
}

func newLessor(raft *mesh.RaftSlot, clock func() (string, time.Duration), timers topology.Timers) *lessor {
	return &lessor{raft: raft, clock: clock, timers: timers, kick: make(chan struct{}, 1)}
}

// takeOffice makes every lease count as renewed now. A new leader calls it after
// its barrier.
func (l *lessor) takeOffice(term, logEnd uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.book.TakeOffice()
	l.term, l.inherited = term, logEnd
}

// ages returns the time since each lease was last renewed.
func (l *lessor) ages(state *topology.State) map[string]topology.LeaseObs {
	l.mu.Lock()
	defer l.mu.Unlock()
	_, now := l.clock() // read after the state, so that an age is never overestimated
	return l.book.Look(state.Leases(), now)
}

// observe adds the leases to obs.
func (l *lessor) observe(obs *topology.Observations, state *topology.State, o *HostReports) {
	obs.Timers = l.timers
	obs.Leases = l.ages(state)
	for app, lo := range obs.Leases {
		if lease, ok := state.Lease(app); ok && o.hasEnded(lease) {
			lo.Ended = true
			obs.Leases[app] = lo
		}
	}
}

// run commits batches of renewals until ctx ends.
func (l *lessor) run(ctx context.Context) {
	every := min(renewEvery, l.timers.Hold/20)
	for {
		select {
		case <-ctx.Done():
			l.refuse(&consensus.NotLeaderError{})
			return
		case <-l.kick:
		}
		l.commit(ctx)
		if !pause.For(ctx, every) {
			l.refuse(&consensus.NotLeaderError{})
			return
		}
	}
}

func (l *lessor) take() *renewals {
	l.mu.Lock()
	defer l.mu.Unlock()
	r := l.next
	l.next = nil
	return r
}

func (l *lessor) refuse(err error) {
	if r := l.take(); r != nil {
		r.err = err
		close(r.done)
	}
}

// commit proposes the open batch as one entry.
func (l *lessor) commit(ctx context.Context) {
	r := l.take()
	if r == nil {
		return
	}
	defer close(r.done)
	node := l.raft.Node()
	if node == nil {
		r.err = &consensus.NotLeaderError{}
		return
	}
	var cmd topology.RenewLeases
	for ref := range r.refs {
		cmd.Leases = append(cmd.Leases, ref)
	}
	// A renewal that takes longer than the hold time is useless.
	ctx, cancel := context.WithTimeout(ctx, l.timers.Hold)
	defer cancel()
	if _, r.err = node.Apply(ctx, topology.Command{RenewLeases: &cmd}); r.err == nil {
		r.state = node.State()
		l.ages(r.state)
	}
}

// renew renews leases of a host and returns those that are good now. A majority has
// followed this leader after the request came, so the grace of any later leader begins later.
func (l *lessor) renew(ctx context.Context, req api.LeaseRequest, id string) ([]topology.LeaseRef, error) {
	node := l.raft.Node()
	if node == nil {
		return nil, &consensus.NotLeaderError{}
	}
	before := node.State()
	var asked []topology.LeaseRef
	for _, ref := range req.Leases {
		lease, ok := before.Lease(ref.App)
		if ok && lease.Token == ref.Token && lease.Host == req.Host && lease.Boot == req.Boot && (id == "" || lease.HostID == id) && !lease.Over {
			asked = append(asked, ref)
		}
	}
	if len(asked) == 0 {
		return nil, nil
	}
	if term, ok := l.extend(before, asked); ok && term == node.Term() {
		if err := node.Confirm(ctx, term); err != nil {
			return nil, err
		}
		return current(node.State(), asked), nil
	}
	r := l.join(asked)
	select {
	case <-r.done:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if r.err != nil {
		return nil, r.err
	}
	return current(r.state, asked), nil
}

// current returns the leases among refs that have neither ended nor been granted anew.
func current(state *topology.State, refs []topology.LeaseRef) (good []topology.LeaseRef) {
	for _, ref := range refs {
		if lease, ok := state.Lease(ref.App); ok && lease.Token == ref.Token && !lease.Over {
			good = append(good, ref)
		}
	}
	return good
}

// extend renews leases in the book of term. It reports false if one of them needs a log entry.
func (l *lessor) extend(state *topology.State, refs []topology.LeaseRef) (term uint64, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	_, now := l.clock()
	for _, ref := range refs {
		lease, _ := state.Lease(ref.App)
		if !l.book.Extend(lease, l.inherited, planner.RenewedAtPrecision(state, ref.App), now) {
			return 0, false
		}
	}
	return l.term, true
}

// join adds to the batch that has not been proposed yet: an entry from before the request would
// prove nothing to the holder.
func (l *lessor) join(refs []topology.LeaseRef) *renewals {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.next == nil {
		l.next = &renewals{refs: map[topology.LeaseRef]bool{}, done: make(chan struct{})}
		notify.Send(l.kick)
	}
	for _, ref := range refs {
		l.next.refs[ref] = true
	}
	return l.next
}
