package consensus

import (
	"context"
	"math"
	"time"

	"github.com/hashicorp/raft"
)

// Status is a server's view of the quorum. It is local: a deposed leader may still believe
// that it leads for a moment, so call ReadBarrier or Apply before acting on it.
type Status struct {
	ID          string
	Leader      bool // this server believes that it leads
	LeaderID    string
	LeaderAddr  string
	Term        uint64
	Index       uint64        // log index of the last command that this server has applied
	LogEnd      uint64        // index of the last entry, committed or not
	LastContact time.Duration // time since the last contact with a leader; 0 on the leader, MaxInt64 if never
	Peers       []Peer
	Removed     bool          // this server was removed from the configuration; stop it and call Wipe
	LowSpace    bool          // the disk is nearly full
	Writing     time.Duration // how long log writes have been in progress without a pause; 0 if idle
}

// Peer is a Raft server in the current configuration.
type Peer struct {
	ID      string
	Addr    string
	Voter   bool
	Leader  bool
	Healthy bool // the server is responsive; a follower knows this only of itself and the leader
}

// removedSilence is how long a server waits before it concludes that it was removed. It must be missing from the Raft
// configuration, and have had no contact with a leader for this long. The configuration alone is not enough, because a new
// server replays old configurations while it catches up.
const removedSilence = 3 * time.Second

// Status returns this server's local view of the quorum.
func (n *Node) Status() Status {
	st := Status{ID: n.id, Index: n.machine.index.Load(), LowSpace: n.disk.low.Load(), Writing: n.store.writeDuration(), LastContact: math.MaxInt64}
	r := n.raft.Load()
	if r == nil {
		return st
	}

	addr, id := r.LeaderWithID()
	st.Leader, st.LeaderID, st.LeaderAddr = r.State() == raft.Leader, string(id), string(addr)
	st.Term, st.LogEnd = r.CurrentTerm(), r.LastIndex()
	if st.Leader {
		st.LastContact, st.LeaderAddr = 0, n.addr() // Use the current address. Raft knows only the address that this server started with.
	} else if last := r.LastContact(); !last.IsZero() {
		st.LastContact = time.Since(last)
	}

	member := false
	for _, s := range r.GetConfiguration().Configuration().Servers {
		p := Peer{ID: string(s.ID), Addr: string(s.Address), Voter: s.Suffrage == raft.Voter, Leader: s.ID == id}
		member = member || p.ID == n.id
		p.Healthy = n.isResponsive(st, p)
		st.Peers = append(st.Peers, p)
	}

	quiet := st.LastContact > removedSilence*time.Duration(n.cfg.Timing)
	st.Removed = len(st.Peers) > 0 && !member && quiet
	return st
}

func (n *Node) isResponsive(st Status, p Peer) bool {
	switch {
	case p.ID == n.id:
		return true
	case st.Leader:
		return n.progress.statusOf(p.ID, 0, 0).silence <= freshContact
	default:
		return p.Leader && st.LastContact <= freshContact
	}
}

// HasOtherVoters reports whether a server other than this one votes.
func (st Status) HasOtherVoters() bool {
	for _, p := range st.Peers {
		if p.Voter && p.ID != st.ID {
			return true
		}
	}
	return false
}

// Term is the current term.
func (n *Node) Term() uint64 {
	if r := n.raft.Load(); r != nil {
		return r.CurrentTerm()
	}
	return 0
}

// Leadership returns a channel that is closed at the next change of role,
// leader or term. Take it before looking at Status, so that none is missed.
func (n *Node) Leadership() <-chan struct{} { return n.changes.nextChange() }

// watchLeadership closes the channel of Leadership whenever Raft reports a change of role or leader.
func (n *Node) watchLeadership(ctx context.Context, r *raft.Raft) {
	seen := make(chan raft.Observation, 1) // raft drops observations that do not fit; one is enough as a wake-up
	o := raft.NewObserver(seen, false, func(o *raft.Observation) bool {
		switch o.Data.(type) {
		case raft.RaftState, raft.LeaderObservation:
			return true
		}
		return false
	})
	r.RegisterObserver(o)
	defer r.DeregisterObserver(o)
	n.handleRoleChange(r)
	for {
		select {
		case <-ctx.Done():
			return
		case <-seen:
			n.handleRoleChange(r)
		}
	}
}

func (n *Node) handleRoleChange(r *raft.Raft) {
	if r.State() == raft.Leader {
		n.progress.beginTerm(r.CurrentTerm())
	}
	n.timeoutScaler.apply(r, &n.cfg)
	n.changes.notifyAll()
}

// LastLeaderContact returns the time of this server's last contact with another leader, or zero if there was none. As far as it knows,
// no other server has led since then.
func (n *Node) LastLeaderContact() time.Time {
	if r := n.raft.Load(); r != nil {
		return r.LastContact()
	}
	return time.Time{}
}
