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

// Tail returns the last command of this server's log, or the end of its snapshot.
func (n *Node) Tail() Tail {
	_, end, _ := n.LogEnd()
	for i := end; i > 0; i-- {
		var l raft.Log
		if n.store.Store.GetLog(i, &l) != nil {
			return Tail{Index: i}
		}
		if l.Type == raft.LogCommand { // it holds the time of its proposal
			return Tail{i, checksum(&l)}
		}
	}
	return Tail{}
}

// Lacks reports whether another log has an entry that this one never had. A compacted entry does not
// count: a snapshot then replaces the other log.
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
