package consensus

import (
	"bytes"

	"github.com/hashicorp/raft"
)

// LogFingerprint identifies the last command in a Raft log by its index and checksum. The zero value stands for a log without
// commands.
//
// Raft compares logs only by index and term. A sole voter that was restored from a backup reuses both for different entries,
// so only the checksum reveals that a non-voter's log has diverged.
type LogFingerprint struct {
	Index uint64 `json:"index"`
	Sum   []byte `json:"sum"`
}

// LogFingerprint returns the index and checksum of the last command in this server's log. If all commands have been compacted into a
// snapshot, it returns the last compacted index and no checksum.
func (n *Node) LogFingerprint() LogFingerprint {
	_, end, _ := n.LogEnd()
	for i := end; i > 0; i-- {
		var l raft.Log
		if n.store.Store.GetLog(i, &l) != nil {
			return LogFingerprint{Index: i}
		}
		if l.Type == raft.LogCommand { // a command includes its proposal time, so its checksum is distinctive
			return LogFingerprint{i, checksum(&l)}
		}
	}
	return LogFingerprint{}
}

// LogDivergesFrom reports whether another server's log has diverged from this one, that is, whether its last command was never in this
// log. It returns false if this log has compacted that index, because Raft then replaces the other log with a snapshot.
func (n *Node) LogDivergesFrom(other LogFingerprint) bool {
	var l raft.Log
	if _, end, err := n.LogEnd(); err == nil && other.Index > end {
		return true
	}
	return other.Sum != nil && n.store.Store.GetLog(other.Index, &l) == nil && !bytes.Equal(checksum(&l), other.Sum)
}

// Voters returns the number of voters in the configuration, and whether this server is one.
func (st Status) Voters() (count int, selfIsVoter bool) {
	for _, p := range st.Peers {
		if p.Voter {
			count, selfIsVoter = count+1, selfIsVoter || p.ID == st.ID
		}
	}
	return count, selfIsVoter
}
