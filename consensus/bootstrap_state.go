package consensus

import (
	"github.com/hashicorp/raft"

	"github.com/ganglion-mesh/ganglion/consensus/state"
)

// BootstrapState provides the mesh's CA and level even before a leader is elected. Callers must not rely on any other part
// of the returned state. A server that restarts without a snapshot applies no log entry until there is a leader, yet it
// needs the CA to take part in the election. Until the state machine has caught up, both values therefore come from a scan
// of the log at startup.
func (n *Node) BootstrapState() *state.State {
	if s := n.State(); s.MeshID() != "" && s.FeatureLevel() >= n.bootstrapState.FeatureLevel() {
		return s
	}
	return n.bootstrapState
}

// readBootstrapState replays only the log entries that create the mesh or raise its level. It returns an empty state
// if the log's beginning was compacted, because a snapshot then supplies these values.
func readBootstrapState(store raft.LogStore) *state.State {
	st := state.New()
	first, _ := store.FirstIndex() // errors are ignored, because checkLog has already read the log
	last, _ := store.LastIndex()
	for i := first; first == 1 && i <= last && (st.MeshID() == "" || st.FeatureLevel() < state.Level); i++ {
		var l raft.Log
		if store.GetLog(i, &l) != nil || l.Type != raft.LogCommand {
			continue
		}
		if c, err := state.DecodeCommand(l.Data); err == nil && (c.Found != nil || c.SetLevel != nil) {
			st, _ = st.Apply(i, c)
		}
	}
	return st
}
