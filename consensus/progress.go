package consensus

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// followerTracker tracks, on the leader, how far each follower has replicated and when it last answered. Raft has the
// same data but does not expose it.
type followerTracker struct {
	mu    sync.Mutex
	term  uint64
	began time.Time // when this leader began to track the current term
	peers map[raft.ServerID]*followerProgress
}

type followerProgress struct {
	match       uint64    // index of the last entry known to be in the follower's log
	commit      uint64    // highest commit index that the follower is known to have learned
	lastAnswer  time.Time // when the follower last answered
	steadySince time.Time // start of the follower's current run of answers without a long gap
	term        uint64    // the follower's own Raft term, from its last answer to an append or a heartbeat
}

func newFollowerTracker() *followerTracker {
	return &followerTracker{peers: map[raft.ServerID]*followerProgress{}}
}

// beginTerm begins a leader's term and drops the progress of earlier terms, because a follower may have had to discard
// entries of another leader.
func (t *followerTracker) beginTerm(term uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.beginTermLocked(term)
}

func (t *followerTracker) beginTermLocked(term uint64) {
	if term > t.term {
		t.term, t.began = term, time.Now()
		clear(t.peers)
	}
}

func (t *followerTracker) follower(id raft.ServerID, term uint64) *followerProgress {
	t.beginTermLocked(term)
	if term < t.term {
		return &followerProgress{} // a late answer from an earlier term
	}
	f := t.peers[id]
	if f == nil {
		f = &followerProgress{}
		t.peers[id] = f
	}
	return f
}

// recordAnswer records a follower's answer to an append or a heartbeat.
func (t *followerTracker) recordAnswer(id raft.ServerID, req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) {
	t.mu.Lock()
	defer t.mu.Unlock()
	f := t.follower(id, req.Term)
	f.recordContact()
	f.term = resp.Term
	if !resp.Success {
		return
	}
	match := req.PrevLogEntry // zero in a heartbeat, which says nothing about the follower's log
	if n := len(req.Entries); n > 0 {
		match = req.Entries[n-1].Index
	}
	f.match, f.commit = max(f.match, match), max(f.commit, min(req.LeaderCommitIndex, match))
}

// recordFailure records that a call to a follower failed. The follower then counts as behind, because it has missed
// entries, or has restarted and knows no commit index.
func (t *followerTracker) recordFailure(id raft.ServerID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if f := t.peers[id]; f != nil {
		f.commit = 0
	}
}

// isBehind reports whether a follower has yet to learn that the entry at index is committed.
func (t *followerTracker) isBehind(id raft.ServerID, index uint64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	f := t.peers[id]
	return f != nil && f.commit < index
}

// recordSnapshot records that a follower has installed a snapshot up to index.
func (t *followerTracker) recordSnapshot(id raft.ServerID, term, index uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	f := t.follower(id, term)
	f.recordContact()
	f.match = max(f.match, index)
}

func (f *followerProgress) recordContact() {
	now := time.Now()
	if f.steadySince.IsZero() || now.Sub(f.lastAnswer) > freshContact {
		f.steadySince = now
	}
	f.lastAnswer = now
}

// statusOf returns the replication status of one server. It takes the log indexes of the leader's last entry and of the
// current Raft configuration.
func (t *followerTracker) statusOf(id string, lastIndex, configIndex uint64) replicationStatus {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	f := t.peers[raft.ServerID(id)]
	if f == nil || f.lastAnswer.IsZero() {
		return replicationStatus{silence: now.Sub(t.began), lag: lastIndex}
	}
	c := replicationStatus{silence: now.Sub(f.lastAnswer), synced: f.match >= configIndex}
	if lastIndex > f.match {
		c.lag = lastIndex - f.match
	}
	if c.silence <= freshContact {
		c.steady = now.Sub(f.steadySince)
	}
	return c
}

// sinceLastAnswer returns the time since a follower last answered this leader, or since the term began.
func (t *followerTracker) sinceLastAnswer(id raft.ServerID) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	if f := t.peers[id]; f != nil {
		return time.Since(f.lastAnswer)
	}
	return time.Since(t.began)
}

// mostUpToDateVoter returns the voter with the longest log among those that follow this server in term.
// It returns false if there is none, or if any server has moved on to a later term.
func (t *followerTracker) mostUpToDateVoter(servers []raft.Server, term uint64) (best raft.Server, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, s := range servers {
		f := t.peers[s.ID]
		if f == nil {
			continue
		}
		if f.term > term {
			return raft.Server{}, false
		}
		follows := s.Suffrage == raft.Voter && f.term == term && time.Since(f.lastAnswer) <= freshContact
		if follows && (!ok || f.match > t.peers[best.ID].match) {
			best, ok = s, true
		}
	}
	return best, ok
}

// retainOnly forgets all followers whose id is not in ids.
func (t *followerTracker) retainOnly(ids map[string]bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for id := range t.peers {
		if !ids[string(id)] {
			delete(t.peers, id)
		}
	}
}
