package consensus

import (
	"github.com/hashicorp/raft"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// Founded returns a state that has the mesh's CA and level; the caller must use nothing else in it. It returns State
// once that has both. Founded exists because a server that restarts without a snapshot applies no entry until a leader
// is elected, but needs the CA to take part in the election.
func (n *Node) Founded() *topology.State {
	if s := n.State(); s.MeshID() != "" && s.Level() >= n.founded.Level() {
		return s
	}
	return n.founded
}

// readFoundingState builds a state from only those log entries that found the mesh or raise its level. It returns an
// empty state if the log's beginning was compacted, because a snapshot then supplies these values.
func readFoundingState(store raft.LogStore) *topology.State {
	state := topology.New()
	first, _ := store.FirstIndex() // checkLog has read all of these
	last, _ := store.LastIndex()
	for i := first; first == 1 && i <= last && (state.MeshID() == "" || state.Level() < topology.Level); i++ {
		var l raft.Log
		if store.GetLog(i, &l) != nil || l.Type != raft.LogCommand {
			continue
		}
		if c, err := topology.DecodeCommand(l.Data); err == nil && (c.Found != nil || c.SetLevel != nil) {
			state, _ = state.Apply(i, c)
		}
	}
	return state
}
