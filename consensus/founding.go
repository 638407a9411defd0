package consensus

import (
	"github.com/hashicorp/raft"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// Founded returns a state that holds the mesh's authority and level; nothing else in it may be
// used. It is State once that has them. A server that restarts without a snapshot applies no entry
// before a leader is elected, and it needs the authority for the election.
func (n *Node) Founded() *topology.State {
	if s := n.State(); s.MeshID() != "" && s.Level() >= n.founded.Level() {
		return s
	}
	return n.founded
}

// readFounding applies the entries of a log that found the mesh and raise its level. A log that no
// longer begins with them has a snapshot in their place.
func readFounding(store raft.LogStore) *topology.State {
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
