package consensus

import (
	"context"
	"fmt"
	"time"

	"github.com/hashicorp/raft"
)

// Transfer hands leadership to another voter, and returns when this server is no longer the leader.
func (n *Node) Transfer(ctx context.Context) error {
	return n.transferLeadershipTo(ctx, "")
}

// transferLeadershipTo hands leadership to the given server, or to any voter if id is empty. Raft refuses writes during a
// transfer, and cannot cancel a transfer to a server that hangs. So the transfer begins only after the successor has
// acknowledged a new entry.
func (n *Node) transferLeadershipTo(ctx context.Context, id string) error {
	successor, err := n.awaitSuccessor(ctx, raft.ServerID(id))
	if err != nil {
		return fmt.Errorf("transfer leadership: %w", err)
	}
	err = n.callRaft(ctx, func(r *raft.Raft) error {
		if r.State() != raft.Leader {
			return raft.ErrNotLeader
		}
		return r.LeadershipTransferToServer(successor.ID, successor.Address).Error()
	})
	if err == nil {
		return nil
	}
	if refused, ok := n.asDefiniteRejection(err); ok {
		return refused
	}
	return fmt.Errorf("transfer leadership: %w", err)
}

// awaitSuccessor returns a voter that is ready to take over leadership. It commits a barrier and waits for the given voter
// to acknowledge it. If id is empty, any other voter will do.
func (n *Node) awaitSuccessor(ctx context.Context, id raft.ServerID) (raft.Server, error) {
	if err := n.Barrier(ctx); err != nil {
		return raft.Server{}, err
	}
	r := n.raft.Load()
	if r == nil {
		return raft.Server{}, ErrStopped
	}

	barrier := r.CommitIndex()
	ctx, cancel := context.WithTimeout(ctx, catchUpTimeout)
	defer cancel()
	tick := time.NewTicker(catchUpTick)
	defer tick.Stop()
	for {
		for _, s := range r.GetConfiguration().Configuration().Servers {
			wanted := s.Suffrage == raft.Voter && s.ID != raft.ServerID(n.id) && (id == "" || s.ID == id)
			if wanted && n.progress.statusOf(string(s.ID), barrier, 0).lag == 0 {
				return s, nil
			}
		}
		select {
		case <-ctx.Done():
			if id == "" {
				id = "any other voter"
			}
			return raft.Server{}, fmt.Errorf("the latest entry was not acknowledged by %s: %w", id, ctx.Err())
		case <-tick.C:
		}
	}
}

// handOver transfers leadership before a shutdown, if another voter exists. Otherwise the other servers would wait for
// an election timeout.
func (n *Node) handOver() {
	st := n.Status()
	if !st.Leader || !st.HasOtherVoters() {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Duration(n.cfg.Timing)*time.Second)
	defer cancel()
	if err := n.Transfer(ctx); err != nil {
		n.log.Warn("consensus: leadership was not handed over; the others will elect", "error", err)
	}
}

// triggerElection tells the most up-to-date follower to start an election at once, after this leader has hit a fatal
// error. It bypasses Raft, whose loop may hang in a write. An election is always safe, because only a server with a
// complete log can win.
func (n *Node) triggerElection(r *raft.Raft, transport *trackingTransport) {
	transport.closed.Store(true) // stop heartbeats, so that the followers hold an election even if TimeoutNow fails
	successor, ok := n.progress.mostUpToDateVoter(r.GetConfiguration().Configuration().Servers, r.CurrentTerm())
	if !ok {
		return
	}
	req := &raft.TimeoutNowRequest{RPCHeader: transport.header()}
	if err := transport.TimeoutNow(successor.ID, successor.Address, req, &raft.TimeoutNowResponse{}); err != nil {
		n.log.Warn("consensus: leadership was not handed over; the others will elect", "error", err)
	}
}
