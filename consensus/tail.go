package consensus

import (
	"bytes"

	"github.com/hashicorp/raft"
)

// Tail identifies the last command of a log; the zero value is that of a log without one.
//
// Raft compares logs by index and term. An only voter whose files were put back from a backup uses
// both again for other entries, so its non-voters need this comparison of content.
type Tail struct {
	Index uint64 `json:"index"`
	Sum   []byte `json:"sum"`
}

// Tail identifies the last command in this server's log. If the log holds no command, it has only the index at which
// the snapshot ends.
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

// Lacks reports whether t, the tail of another server's log, is an entry that this log never had. An entry that this
// log has compacted does not count, because a snapshot then replaces the other log.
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
