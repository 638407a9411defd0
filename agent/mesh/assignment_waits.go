package mesh

import (
	"context"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/notify"
	"github.com/ganglion-mesh/ganglion/internal/pause"
)

// scanGap is the pause after a scan of the waiting reads, for each host of the mesh.
const scanGap = 20 * time.Microsecond

// AssignmentWaits serves the blocking reads of assignments at a voter. A commit wakes only the
// reads of the hosts whose assignments it changes. It is safe for concurrent use.
type AssignmentWaits struct {
	raft *RaftSlot
	pace Pace

	mu      sync.Mutex
	waiting map[*assignmentWait]bool
}

type assignmentWait struct {
	host string
	at   Mark // of the assignments that the read has seen; guarded by AssignmentWaits.mu
	wake chan struct{}
}

// AssignmentsRead is a blocking read of a host's assignments.
type AssignmentsRead struct {
	Host, HostID string
	After        Mark
	Wait         time.Duration
}

// NewAssignmentWaits returns AssignmentWaits that notice no change before Run.
func NewAssignmentWaits(raft *RaftSlot, pace Pace) *AssignmentWaits {
	return &AssignmentWaits{raft: raft, pace: pace, waiting: map[*assignmentWait]bool{}}
}

// Run wakes the reads whose assignments have changed, until ctx ends.
func (w *AssignmentWaits) Run(ctx context.Context) error {
	for {
		moved := w.raft.Changed()
		var committed <-chan struct{}
		if node := w.raft.Node(); node != nil {
			committed = node.Changed(w.scan(node))
			pause.For(ctx, w.pace.PerHost(scanGap))
		}
		select {
		case <-ctx.Done():
			return nil
		case <-moved:
		case <-committed:
		}
	}
}

// scan returns the revision with which it has compared the reads.
func (w *AssignmentWaits) scan(node *consensus.Node) uint64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	state := node.State()
	for one := range w.waiting {
		if markOf(state, one.host) != one.at {
			notify.Send(one.wake)
		}
	}
	return state.Revision()
}

// look returns the state, and has one woken when its host's assignments differ from those in it.
func (w *AssignmentWaits) look(node *consensus.Node, one *assignmentWait) *topology.State {
	w.mu.Lock()
	defer w.mu.Unlock()
	state := node.State()
	one.at, w.waiting[one] = markOf(state, one.host), true
	return state
}

func (w *AssignmentWaits) forget(one *assignmentWait) {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.waiting, one)
}

func markOf(state *topology.State, host string) Mark {
	era, index := topology.AssignmentsIndex(state, host)
	return Mark{era, index}
}

// Await waits for a host's assignments to be newer than read.After, and returns them as they are
// when the wait is over. It never returns older ones.
func (w *AssignmentWaits) Await(ctx context.Context, node *consensus.Node, read AssignmentsRead) (topology.HostAssignments, error) {
	timeout := time.NewTimer(read.Wait)
	defer timeout.Stop()
	one := &assignmentWait{host: read.Host, wake: make(chan struct{}, 1)}
	defer w.forget(one)
	for late := false; ; {
		moved := node.Leadership()
		st := node.Status()
		state := w.look(node, one)
		at := markOf(state, read.Host)
		sl, gone := state.Farewell(read.HostID)
		if gone {
			at = Mark{sl.Era, sl.Index}
		}
		newer := at.Index > 0 && read.After.before(at) // 0: the host is not on the roster, or not yet
		switch {
		case !newer && !FreshVoter(st):
			return sl, api.Errorf(api.CodeNoLeader, "read assignments at %s: it lost contact with the leader", w.raft.host)
		case late && at.before(read.After):
			return sl, api.Errorf(api.CodeNoLeader, "read assignments at %s: it has fallen behind", w.raft.host)
		case newer || late:
			if !gone {
				sl = state.AssignmentsOf(read.Host)
			}
			sl.Term = st.Term
			return sl, nil
		}
		select {
		case <-ctx.Done():
			return sl, ctx.Err()
		case <-timeout.C:
			late = true
		case <-one.wake:
		case <-moved:
		}
	}
}
