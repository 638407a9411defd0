package mesh

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
)

// Recover makes this host's Raft server the only voter, and replaces its log with state. The server then has a Raft term
// above the given one.
func (s *LocalRaftServer) Recover(ctx context.Context, state *state.State, term uint64) error {
	n := s.Node()
	if n == nil {
		return consensus.ErrStopped
	}
	if err := s.saveSupersededLogState(n); err != nil {
		return err
	}
	return s.stopServer(ctx, raftStopRequest{node: n, reopen: true, then: func() error {
		n, err := consensus.New(s.config())
		if err != nil {
			return err
		}
		return errors.Join(n.Recover(state, term), n.Close())
	}})
}

// MissedQuorumRecovery reports whether this host's Raft log is obsolete because the quorum was recovered without it. The argument is
// the number of quorum recoveries that the mesh has had.
func (s *LocalRaftServer) MissedQuorumRecovery(recoveryCount uint64) bool {
	n := s.Node()
	if n == nil || recoveryCount == 0 {
		return false
	}
	end := n.Status().LogEnd
	return end > 0 && state.RecoveryCountInLogIndex(end) < recoveryCount
}

// WipeIfSuperseded stops this host's Raft server and wipes its log if the quorum was recovered without it, even if the server is a
// leader. The argument is the mesh's number of quorum recoveries. Take it only from a message signed by the mesh's CA.
func (s *LocalRaftServer) WipeIfSuperseded(ctx context.Context, recoveryCount uint64) error {
	n := s.Node()
	if !s.MissedQuorumRecovery(recoveryCount) {
		return nil
	}
	return s.discardServer(ctx, n, "the mesh was recovered without it")
}

// discardServer stops a server whose log the mesh no longer follows. It saves the log's state to a file, and then wipes
// the log.
func (s *LocalRaftServer) discardServer(ctx context.Context, n *consensus.Node, why string) error {
	s.log.Warn("this host's Raft server ends", "why", why, "declarations_saved_to", s.supersededFile)
	if err := s.saveSupersededLogState(n); err != nil { // wipe anyway: two diverging logs are worse than a missing file
		s.log.Error("end superseded raft server", "error", err)
	}
	return s.stopServer(ctx, raftStopRequest{node: n, then: func() error { return consensus.Wipe(s.dir) }})
}

// saveSupersededLogState saves the state in a Raft log to a snapshot file, before that log is replaced. The file has the
// format of "ganglion snapshot save", and contains no keys.
func (s *LocalRaftServer) saveSupersededLogState(n *consensus.Node) error {
	st, err := n.ReplayLog()
	var file bytes.Buffer
	if err == nil {
		err = state.Backup{State: st.WithoutSecrets(), Saved: time.Now(), By: "recover"}.Write(&file)
	}
	if err == nil {
		err = durable.Replace(s.supersededFile, file.Bytes(), 0o600)
	}
	if err != nil {
		return fmt.Errorf("save the present log to %s: %w", s.supersededFile, err)
	}
	return nil
}
