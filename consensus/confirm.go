package consensus

import (
	"context"
	"fmt"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
)

// ConfirmLeadership verifies that this server still leads in the given term: nil means that no newer leader was elected before the
// call. It writes nothing to disk, and waits until a majority has answered a heartbeat sent after the call. Raft's own
// VerifyLeader is not enough, because it also counts answers to older heartbeats, as after a pause of the process. Confirm
// returns the same errors as Barrier.
func (n *Node) ConfirmLeadership(ctx context.Context, term uint64) error {
	r, transport := n.raft.Load(), n.transport.Load()
	if r == nil || transport == nil {
		return fmt.Errorf("confirm leadership: %w", ErrStopped)
	}

	checkSeq := transport.leaderChecks.startCheck()
	for {
		role, answered := n.Leadership(), transport.leaderChecks.answered.nextChange()
		if err := n.fatal.get(); err != nil {
			return fmt.Errorf("confirm leadership: %w: %w", ErrStopped, err)
		}
		if r.CurrentTerm() != term || r.State() != raft.Leader || r.CurrentTerm() != term { // term and role are not read atomically
			return &NotLeaderError{Leader: n.otherLeaderAddr()}
		}

		confirmed, votersToAsk := transport.leaderChecks.countConfirmations(checkSeq, term, transport.id, r.GetConfiguration().Configuration().Servers)
		if confirmed {
			return nil
		}
		for _, s := range votersToAsk {
			go transport.sendConfirmHeartbeat(s, term) // the goroutine exits at the latest when its connection is closed
		}

		select {
		case <-answered:
		case <-role:
		case <-n.fatal.done:
		case <-ctx.Done():
			return fmt.Errorf("confirm leadership: no answer from a majority: %w", ctx.Err())
		}
	}
}

// sendConfirmHeartbeat sends an extra heartbeat for ConfirmLeadership, outside of Raft. It does not record the answer in the
// progress tracker, because delayHeartbeat would then hold back Raft's own heartbeats, and Raft would miss their
// answers.
func (t *trackingTransport) sendConfirmHeartbeat(s raft.Server, term uint64) {
	defer t.leaderChecks.recordHeartbeatDone(s.ID)
	if !t.closed.Load() {
		req := &raft.AppendEntriesRequest{RPCHeader: t.header(), Term: term}
		_ = t.sendAppend(s.ID, s.Address, req, &raft.AppendEntriesResponse{}) // on failure, Raft's next regular heartbeat can still confirm the leadership
	}
}

// sendAppend sends one append or heartbeat. A successful answer confirms the leadership for the ConfirmLeadership calls that began
// before the send.
func (t *trackingTransport) sendAppend(id raft.ServerID, to raft.ServerAddress, req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	checkSeq := t.leaderChecks.latestCheckSeq()
	err := t.Transport.AppendEntries(id, t.route(id, to), req, resp)
	switch {
	case err != nil:
	case resp.Term > req.Term:
		// The follower has a newer term, so this leader must step down. Raft checks the term only in replies to appends, not
		// in replies to heartbeats, so trigger an append.
		wakeup.Send(t.followerLags)
	case resp.Success:
		t.leaderChecks.recordConfirmation(id, req.Term, checkSeq)
	}
	return err
}

// leadershipCheckTracker tracks whether the followers still accept this server as their leader. Each leadership check gets a
// sequence number. For each follower, it records the number of the latest check that the follower has confirmed.
type leadershipCheckTracker struct {
	answered *changeNotifier

	mu        sync.Mutex
	lastSeq   uint64
	followers map[raft.ServerID]followerAckState
}

type followerAckState struct {
	term, confirmedSeq uint64 // Raft term and number of the latest leadership check that the follower confirmed
	sentSeq            uint64 // number of the latest leadership check that sent this follower a heartbeat
	inFlight           bool   // an extra heartbeat is in flight; at most one per follower
}

func newLeadershipCheckTracker() *leadershipCheckTracker {
	return &leadershipCheckTracker{answered: newChangeNotifier(), followers: map[raft.ServerID]followerAckState{}}
}

func (t *leadershipCheckTracker) startCheck() uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.lastSeq++
	return t.lastSeq
}

func (t *leadershipCheckTracker) latestCheckSeq() uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.lastSeq
}

// countConfirmations reports whether a majority of voters has confirmed the leadership check with the given number. If not, it
// returns the voters to which the caller must send a heartbeat.
func (t *leadershipCheckTracker) countConfirmations(
	checkSeq, term uint64, self raft.ServerID, servers []raft.Server,
) (hasMajority bool, votersToAsk []raft.Server) {
	t.mu.Lock()
	defer t.mu.Unlock()
	margin := 0 // voters that have confirmed, minus those that have not
	for _, s := range servers {
		switch f := t.followers[s.ID]; {
		case s.Suffrage != raft.Voter:
		case s.ID == self || f.term == term && f.confirmedSeq >= checkSeq:
			margin++
		default:
			if margin--; !f.inFlight && f.sentSeq < checkSeq {
				votersToAsk = append(votersToAsk, s)
			}
		}
	}

	if margin > 0 {
		return true, nil
	}
	for _, s := range votersToAsk {
		f := t.followers[s.ID]
		f.inFlight, f.sentSeq = true, t.lastSeq
		t.followers[s.ID] = f
	}
	return false, votersToAsk
}

func (t *leadershipCheckTracker) recordConfirmation(id raft.ServerID, term, checkSeq uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if f := t.followers[id]; term > f.term || term == f.term && checkSeq > f.confirmedSeq {
		f.term, f.confirmedSeq = term, checkSeq
		t.followers[id] = f
		t.answered.notifyAll()
	}
}

func (t *leadershipCheckTracker) recordHeartbeatDone(id raft.ServerID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	f := t.followers[id]
	f.inFlight = false
	t.followers[id] = f
	t.answered.notifyAll()
}
