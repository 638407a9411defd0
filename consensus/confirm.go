package consensus

import (
	"context"
	"fmt"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/ganglion-mesh/ganglion/internal/notify"
)

// Confirm returns nil if no leader of a later term was elected before the call. It uses no
// disk: a majority answers a heartbeat that was sent after the call. (Raft's VerifyLeader also
// counts answers to older heartbeats, as after a pause of the process.) Errors are those of Barrier.
func (n *Node) Confirm(ctx context.Context, term uint64) error {
	r, l := n.raft.Load(), n.link.Load()
	if r == nil || l == nil {
		return fmt.Errorf("confirm leadership: %w", ErrStopped)
	}
	poll := l.polls.open()
	for {
		role, answered := n.Leadership(), l.polls.answered.wait()
		if err := n.fatal.get(); err != nil {
			return fmt.Errorf("confirm leadership: %w: %w", ErrStopped, err)
		}
		if r.CurrentTerm() != term || r.State() != raft.Leader || r.CurrentTerm() != term { // two values that change apart
			return &NotLeaderError{Leader: n.otherLeader()}
		}
		won, ask := l.polls.count(poll, term, l.id, r.GetConfiguration().Configuration().Servers)
		if won {
			return nil
		}
		for _, s := range ask {
			go l.ask(s, term) // ends with its connection at the latest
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

// ask sends a heartbeat beside raft. It leaves progress alone: pace would hold back raft's own
// heartbeats, and raft would miss their answers.
func (l *link) ask(s raft.Server, term uint64) {
	defer l.polls.returned(s.ID)
	if !l.closed.Load() {
		req := &raft.AppendEntriesRequest{RPCHeader: l.header(), Term: term}
		_ = l.send(s.ID, s.Address, req, &raft.AppendEntriesResponse{}) // raft's next heartbeat counts too
	}
}

// send makes one append or heartbeat. Its answer counts for the polls that were opened before.
func (l *link) send(id raft.ServerID, to raft.ServerAddress, req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	poll := l.polls.last()
	err := l.Transport.AppendEntries(id, l.route(id, to), req, resp)
	switch {
	case err != nil:
	case resp.Term > req.Term:
		notify.Send(l.lagging) // raft steps down only at the answer to an append
	case resp.Success:
		l.polls.agree(id, req.Term, poll)
	}
	return err
}

// polls numbers the calls of Confirm, and records up to which number each follower has answered.
type polls struct {
	answered *edge

	mu        sync.Mutex
	opened    uint64
	followers map[raft.ServerID]pollee
}

type pollee struct {
	term, agreed uint64 // it followed in term after poll agreed was opened
	asked        uint64 // the last poll that ask has covered
	asking       bool   // ask has not returned; a silent follower costs one call at a time
}

func newPolls() *polls { return &polls{answered: newEdge(), followers: map[raft.ServerID]pollee{}} }

func (p *polls) open() uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.opened++
	return p.opened
}

func (p *polls) last() uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.opened
}

// count reports whether a majority has agreed to a poll. If not, it returns the voters that the caller must ask.
func (p *polls) count(poll, term uint64, self raft.ServerID, servers []raft.Server) (won bool, ask []raft.Server) {
	p.mu.Lock()
	defer p.mu.Unlock()
	lead := 0 // of those who agree over the others
	for _, s := range servers {
		switch f := p.followers[s.ID]; {
		case s.Suffrage != raft.Voter:
		case s.ID == self || f.term == term && f.agreed >= poll:
			lead++
		default:
			if lead--; !f.asking && f.asked < poll {
				ask = append(ask, s)
			}
		}
	}
	if lead > 0 {
		return true, nil
	}
	for _, s := range ask {
		f := p.followers[s.ID]
		f.asking, f.asked = true, p.opened
		p.followers[s.ID] = f
	}
	return false, ask
}

func (p *polls) agree(id raft.ServerID, term, poll uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if f := p.followers[id]; term > f.term || term == f.term && poll > f.agreed {
		f.term, f.agreed = term, poll
		p.followers[id] = f
		p.answered.raise()
	}
}

func (p *polls) returned(id raft.ServerID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	f := p.followers[id]
	f.asking = false
	p.followers[id] = f
	p.answered.raise()
}
