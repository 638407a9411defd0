package consensus

import (
	"errors"
	"fmt"

	"github.com/hashicorp/raft"

	"github.com/ganglion-mesh/ganglion/consensus/state"
)

// LogEnd returns the term and the index of the last entry, committed or not.
func (n *Node) LogEnd() (term, index uint64, err error) {
	snaps, err := n.snaps.List()
	if err == nil {
		index, err = n.store.LastIndex()
	}
	var last raft.Log
	switch {
	case err != nil:
	case len(snaps) > 0 && snaps[0].Index >= index:
		return snaps[0].Term, snaps[0].Index, nil
	case index > 0:
		err = n.store.Store.GetLog(index, &last)
	}
	if err != nil {
		return 0, 0, fmt.Errorf("read log: %w", err)
	}
	return last.Term, index, nil
}

// ReplayLog replays the whole local log and returns the resulting state, for a recovery after the quorum is lost. It includes
// entries that this server does not know to be committed, because the lost voters may have acknowledged them.
func (n *Node) ReplayLog() (*state.State, error) {
	machine := &fsm{publishedState: newPublishedState(), release: n.machine.release, halt: func(error) {}}
	snaps, err := n.snaps.List()
	if err != nil {
		return nil, fmt.Errorf("list snapshots: %w", err)
	}

	var from uint64
	for _, meta := range snaps {
		if _, content, err := n.snaps.Open(meta.ID); err == nil { // skip a damaged snapshot, as Raft does
			if err := machine.Restore(content); err != nil {
				return nil, err
			}
			from = meta.Index
			break
		}
	}

	last, err := n.store.LastIndex()
	for i := from + 1; err == nil && i <= last; i++ {
		var l raft.Log
		if err = n.store.Store.GetLog(i, &l); err == nil {
			err = verifyAndStripChecksum(&l)
		}
		if err == nil && l.Type == raft.LogCommand {
			machine.Apply(&l)
			err = machine.halted
		}
	}
	if err != nil {
		return nil, fmt.Errorf("read log: %w", err)
	}
	return machine.state.Load(), nil
}

// Recover replaces the log of a stopped server with the given state, which comes from state.State.RebuildAfterQuorumLoss. Afterwards
// the server is the only voter, in a Raft term higher than the given one. The change is a single snapshot, so a crash leaves
// either the old log or the new one.
func (n *Node) Recover(state *state.State, term uint64) error {
	err := n.runUntilStoreFailure(func() error {
		storedTerm, err := n.store.GetUint64(keyTerm)
		if err != nil && err.Error() != errNotFound {
			return err
		}
		term = max(term, storedTerm) + 1
		if err := n.store.SetUint64(keyTerm, term); err != nil {
			return err
		}

		alone := raft.Configuration{Servers: []raft.Server{{Suffrage: raft.Voter, ID: raft.ServerID(n.id), Address: raft.ServerAddress(n.addr())}}}
		_, encoder := raft.NewInmemTransport("") // a snapshot needs a transport to encode its peers
		sink, err := n.snaps.Create(raft.SnapshotVersionMax, state.Revision(), term, alone, state.Revision(), encoder)
		if err != nil {
			return err
		}
		return snapshot{state}.Persist(sink)
	})
	if err != nil {
		return fmt.Errorf("replace the log: %w", err)
	}
	return nil
}

// dropEntriesBeforeRecovery deletes the log entries from before a quorum recovery, which Raft would otherwise send to
// new servers.
func dropEntriesBeforeRecovery(store Store, snaps *snapshotStore) error {
	snapshot, _, err := snaps.newestIndexes()
	if err != nil || state.RecoveryCountInLogIndex(snapshot) == 0 {
		return err
	}
	first, errFirst := store.FirstIndex()
	last, errLast := store.LastIndex()
	if err := errors.Join(errFirst, errLast); err != nil || last == 0 || state.RecoveryCountInLogIndex(last) >= state.RecoveryCountInLogIndex(snapshot) {
		return err
	}
	return store.DeleteRange(first, last)
}
