package mesh

import (
	"context"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
)

// scanPausePerHost limits how often the pending long polls are checked for changed assignments. It is multiplied by the
// number of hosts.
const scanPausePerHost = 20 * time.Microsecond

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
	at   Mark // version of the assignments that this read has seen; guarded by AssignmentWaits.mu
	wake chan struct{}
}

// AssignmentsRead is a blocking read of a host's assignments.
type AssignmentsRead struct {
	Host, HostID string
	After        Mark
	Wait         time.Duration
}

// NewAssignmentWaits returns an AssignmentWaits. Call Run to make it watch for changes.
func NewAssignmentWaits(raft *RaftSlot, pace Pace) *AssignmentWaits {
	return &AssignmentWaits{raft: raft, pace: pace, waiting: map[*assignmentWait]bool{}}
}

// Run watches the Raft state until ctx ends. When a host's assignments change, it wakes that host's pending long poll.
func (w *AssignmentWaits) Run(ctx context.Context) error {
	for {
		moved := w.raft.Changed()
		var committed <-chan struct{}
		if node := w.raft.Node(); node != nil {
			committed = node.Changed(w.wakeReadsWithChanges(node))
			sleep.For(ctx, w.pace.PerHost(scanPausePerHost))
		}
		select {
		case <-ctx.Done():
			return nil
		case <-moved:
		case <-committed:
		}
	}
}

// wakeReadsWithChanges wakes the waiting reads whose assignments have changed. It returns the revision of the state that it
// compared them with.
func (w *AssignmentWaits) wakeReadsWithChanges(node *consensus.Node) uint64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	state := node.State()
	for one := range w.waiting {
		if assignmentsVersionOf(state, one.host) != one.at {
			wakeup.Send(one.wake)
		}
	}
	return state.Revision()
}

// register returns the current state and registers a waiting read. The read is woken once its host's assignments differ from
// those in the returned state.
func (w *AssignmentWaits) register(node *consensus.Node, one *assignmentWait) *topology.State {
	w.mu.Lock()
	defer w.mu.Unlock()
	state := node.State()
	one.at, w.waiting[one] = assignmentsVersionOf(state, one.host), true
	return state
}

func (w *AssignmentWaits) unregister(one *assignmentWait) {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.waiting, one)
}

func assignmentsVersionOf(state *topology.State, host string) Mark {
	era, index := topology.AssignmentsIndex(state, host)
	return Mark{era, index}
}

// Await waits up to read.Wait until a host's assignments are newer than read.After, and returns the current ones, even
// after a timeout. It never returns older ones.
func (w *AssignmentWaits) Await(ctx context.Context, node *consensus.Node, read AssignmentsRead) (topology.HostAssignments, error) {
	timeout := time.NewTimer(read.Wait)
	defer timeout.Stop()
	one := &assignmentWait{host: read.Host, wake: make(chan struct{}, 1)}
	defer w.unregister(one)

	for late := false; ; {
		moved := node.Leadership()
		st := node.Status()
		state := w.register(node, one)
		at := assignmentsVersionOf(state, read.Host)
		assigned, gone := state.Farewell(read.HostID)
		if gone {
			at = Mark{assigned.Era, assigned.Index}
		}

		newer := at.Index > 0 && read.After.before(at) // index 0 means that the state does not list the host, at least not yet
		switch {
		case !newer && !FreshVoter(st):
			return assigned, api.Errorf(api.CodeNoLeader, "read assignments at %s: it lost contact with the leader", w.raft.host)
		case late && at.before(read.After):
			return assigned, api.Errorf(api.CodeNoLeader, "read assignments at %s: it has fallen behind", w.raft.host)
		case newer || late:
			if !gone {
				assigned = state.AssignmentsOf(read.Host)
			}
			assigned.Term = st.Term
			return assigned, nil
		}

		select {
		case <-ctx.Done():
			return assigned, ctx.Err()
		case <-timeout.C:
			late = true
		case <-one.wake:
		case <-moved:
		}
	}
}
