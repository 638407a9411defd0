package consensus

import (
	"bytes"

	"github.com/hashicorp/raft"
)

// Tail identifies the last command in a Raft log by its index and checksum. The zero value stands for a log without
// commands.
//
// Raft compares logs only by index and term. A sole voter that was restored from a backup reuses both for different entries,
// so only the checksum reveals that a non-voter's log has diverged.
type Tail struct {
	Index uint64 `json:"index"`
	Sum   []byte `json:"sum"`
}

// Tail returns the index and checksum of the last command in this server's log. If all commands have been compacted into a
// snapshot, it returns the last compacted index and no checksum.
func (n *Node) Tail() Tail {
	_, end, _ := n.LogEnd()
	for i := end; i > 0; i-- {
		var l raft.Log
		if n.store.Store.GetLog(i, &l) != nil {
			return Tail{Index: i}
		}
		if l.Type == raft.LogCommand { // a command includes its proposal time, so its checksum is distinctive
			return Tail{i, checksum(&l)}
		}
	}
	return Tail{}
}

// Lacks reports whether another server's log has diverged from this one, that is, whether its last command was never in this
// log. It returns false if this log has compacted that index, because Raft then replaces the other log with a snapshot.
func (n *Node) Lacks(t Tail) bool {
	var l raft.Log
	if _, end, err := n.LogEnd(); err == nil && t.Index > end {
		return true
	}
	return t.Sum != nil && n.store.Store.GetLog(t.Index, &l) == nil && !bytes.Equal(checksum(&l), t.Sum)
}

// Voters returns the number of voters in the configuration, and whether this server is one.
func (st Status) Voters() (n int, votes bool) {
	for _, p := range st.Peers {
		if p.Voter {
			n, votes = n+1, votes || p.ID == st.ID
		}
	}
	return n, votes
}
