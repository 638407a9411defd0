package mesh

import (
	"context"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
)

// scanPausePerHost limits how often the pending long polls are checked for changed assignments. It is multiplied by the
// number of hosts.
const scanPausePerHost = 20 * time.Microsecond

// AssignmentWatcher serves the blocking reads of assignments at a voter. A commit wakes only the
// reads of the hosts whose assignments it changes. It is safe for concurrent use.
type AssignmentWatcher struct {
	raft *LocalRaftServer
	pace AdaptiveTiming

	mu      sync.Mutex
	waiting map[*assignmentPoll]bool
}

type assignmentPoll struct {
	host        string
	seenVersion AssignmentsVersion // version of the assignments that this read has seen; guarded by AssignmentWatcher.mu
	wake        chan struct{}
}

// AssignmentsRequest is a blocking read of a host's assignments.
type AssignmentsRequest struct {
	Host, HostID string
	After        AssignmentsVersion
	Wait         time.Duration
}

// NewAssignmentWatcher returns an AssignmentWatcher. Call Run to make it watch for changes.
func NewAssignmentWatcher(raft *LocalRaftServer, pace AdaptiveTiming) *AssignmentWatcher {
	return &AssignmentWatcher{raft: raft, pace: pace, waiting: map[*assignmentPoll]bool{}}
}

// Run watches the Raft state until ctx ends. When a host's assignments change, it wakes that host's pending long poll.
func (w *AssignmentWatcher) Run(ctx context.Context) error {
	for {
		moved := w.raft.Changed()
		var committed <-chan struct{}
		if node := w.raft.Node(); node != nil {
			committed = node.Changed(w.wakeOutdatedPolls(node))
			sleep.For(ctx, w.pace.ScaleByHostCount(scanPausePerHost))
		}
		select {
		case <-ctx.Done():
			return nil
		case <-moved:
		case <-committed:
		}
	}
}

// wakeOutdatedPolls wakes the waiting reads whose assignments have changed. It returns the revision of the state that it
// compared them with.
func (w *AssignmentWatcher) wakeOutdatedPolls(node *consensus.Node) uint64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	state := node.State()
	for poll := range w.waiting {
		if assignmentsVersionOf(state, poll.host) != poll.seenVersion {
			wakeup.Send(poll.wake)
		}
	}
	return state.Revision()
}

// register returns the current state and registers a waiting read. The read is woken once its host's assignments differ from
// those in the returned state.
func (w *AssignmentWatcher) register(node *consensus.Node, poll *assignmentPoll) *state.State {
	w.mu.Lock()
	defer w.mu.Unlock()
	state := node.State()
	poll.seenVersion, w.waiting[poll] = assignmentsVersionOf(state, poll.host), true
	return state
}

func (w *AssignmentWatcher) unregister(poll *assignmentPoll) {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.waiting, poll)
}

func assignmentsVersionOf(st *state.State, host string) AssignmentsVersion {
	era, index := state.AssignmentsIndex(st, host)
	return AssignmentsVersion{era, index}
}

// Await waits up to read.Wait until a host's assignments are newer than read.After, and returns the current ones, even
// after a timeout. It never returns older ones.
func (w *AssignmentWatcher) Await(ctx context.Context, node *consensus.Node, read AssignmentsRequest) (state.HostAssignments, error) {
	timeout := time.NewTimer(read.Wait)
	defer timeout.Stop()
	poll := &assignmentPoll{host: read.Host, wake: make(chan struct{}, 1)}
	defer w.unregister(poll)

	for late := false; ; {
		moved := node.Leadership()
		st := node.Status()
		state := w.register(node, poll)
		version := assignmentsVersionOf(state, read.Host)
		assigned, gone := state.AssignmentsOfRemovedHost(read.HostID)
		if gone {
			version = AssignmentsVersion{assigned.Era, assigned.Index}
		}

		newer := version.Index > 0 && read.After.before(version) // index 0 means that the state does not list the host, at least not yet
		switch {
		case !newer && !HasRecentLeaderContact(st):
			return assigned, api.Errorf(api.CodeNoLeader, "read assignments at %s: it lost contact with the leader", w.raft.host)
		case late && version.before(read.After):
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
		case <-poll.wake:
		case <-moved:
		}
	}
}
