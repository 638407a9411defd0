package consensus

import (
	"context"
	"fmt"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
)

// Confirm verifies that this server still leads in the given term: nil means that no newer leader was elected before the
// call. It writes nothing to disk, and waits until a majority has answered a heartbeat sent after the call. Raft's own
// VerifyLeader is not enough, because it also counts answers to older heartbeats, as after a pause of the process. Confirm
// returns the same errors as Barrier.
func (n *Node) Confirm(ctx context.Context, term uint64) error {
	r, l := n.raft.Load(), n.transport.Load()
	if r == nil || l == nil {
		return fmt.Errorf("confirm leadership: %w", ErrStopped)
	}

	poll := l.polls.openPoll()
	for {
		role, answered := n.Leadership(), l.polls.answered.nextChange()
		if err := n.fatal.get(); err != nil {
			return fmt.Errorf("confirm leadership: %w: %w", ErrStopped, err)
		}
		if r.CurrentTerm() != term || r.State() != raft.Leader || r.CurrentTerm() != term { // term and role are not read atomically
			return &NotLeaderError{Leader: n.otherLeaderAddr()}
		}

		won, ask := l.polls.tallyPoll(poll, term, l.id, r.GetConfiguration().Configuration().Servers)
		if won {
			return nil
		}
		for _, s := range ask {
			go l.sendConfirmHeartbeat(s, term) // the goroutine exits at the latest when its connection is closed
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

// sendConfirmHeartbeat sends an extra heartbeat for Confirm, outside of Raft. It does not record the answer in the
// progress tracker, because delayHeartbeat would then hold back Raft's own heartbeats, and Raft would miss their
// answers.
func (l *trackingTransport) sendConfirmHeartbeat(s raft.Server, term uint64) {
	defer l.polls.recordHeartbeatDone(s.ID)
	if !l.closed.Load() {
		req := &raft.AppendEntriesRequest{RPCHeader: l.header(), Term: term}
		_ = l.sendAppend(s.ID, s.Address, req, &raft.AppendEntriesResponse{}) // on failure, Raft's next regular heartbeat can still confirm the leadership
	}
}

// sendAppend sends one append or heartbeat. A successful answer confirms the leadership for the Confirm calls that began
// before the send.
func (l *trackingTransport) sendAppend(id raft.ServerID, to raft.ServerAddress, req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	poll := l.polls.latestPoll()
	err := l.Transport.AppendEntries(id, l.route(id, to), req, resp)
	switch {
	case err != nil:
	case resp.Term > req.Term:
		// The follower has a newer term, so this leader must step down. Raft checks the term only in replies to appends, not
		// in replies to heartbeats, so trigger an append.
		wakeup.Send(l.followerLags)
	case resp.Success:
		l.polls.recordConfirmation(id, req.Term, poll)
	}
	return err
}

// leadershipPolls tracks whether the followers still accept this server as their leader. Each leadership check gets a
// sequence number. For each follower, it records the number of the latest check that the follower has confirmed.
type leadershipPolls struct {
	answered *changeNotifier

	mu        sync.Mutex
	opened    uint64
	followers map[raft.ServerID]polledFollower
}

type polledFollower struct {
	term, agreed uint64 // Raft term and number of the latest leadership check that the follower confirmed
	asked        uint64 // number of the latest leadership check that sent this follower a heartbeat
	asking       bool   // an extra heartbeat is in flight; at most one per follower
}

func newLeadershipPolls() *leadershipPolls {
	return &leadershipPolls{answered: newChangeNotifier(), followers: map[raft.ServerID]polledFollower{}}
}

func (p *leadershipPolls) openPoll() uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.opened++
	return p.opened
}

func (p *leadershipPolls) latestPoll() uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.opened
}

// tallyPoll reports whether a majority of voters has confirmed the leadership check with the given number. If not, it
// returns the voters to which the caller must send a heartbeat.
func (p *leadershipPolls) tallyPoll(poll, term uint64, self raft.ServerID, servers []raft.Server) (won bool, ask []raft.Server) {
	p.mu.Lock()
	defer p.mu.Unlock()
	margin := 0 // voters that have confirmed, minus those that have not
	for _, s := range servers {
		switch f := p.followers[s.ID]; {
		case s.Suffrage != raft.Voter:
		case s.ID == self || f.term == term && f.agreed >= poll:
			margin++
		default:
			if margin--; !f.asking && f.asked < poll {
				ask = append(ask, s)
			}
		}
	}

	if margin > 0 {
		return true, nil
	}
	for _, s := range ask {
		f := p.followers[s.ID]
		f.asking, f.asked = true, p.opened
		p.followers[s.ID] = f
	}
	return false, ask
}

func (p *leadershipPolls) recordConfirmation(id raft.ServerID, term, poll uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if f := p.followers[id]; term > f.term || term == f.term && poll > f.agreed {
		f.term, f.agreed = term, poll
		p.followers[id] = f
		p.answered.notifyAll()
	}
}

func (p *leadershipPolls) recordHeartbeatDone(id raft.ServerID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	f := p.followers[id]
	f.asking = false
	p.followers[id] = f
	p.answered.notifyAll()
}
